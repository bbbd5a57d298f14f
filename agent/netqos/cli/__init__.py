"""The netqosd and netqosctl commands."""
