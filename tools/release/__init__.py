"""Build and publish a release."""
