"""A busy service on a data centre's line, beside jobs."""
