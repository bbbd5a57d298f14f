"""The serving certificate: creation, rotation, loading, and the webhooks' caBundle."""
