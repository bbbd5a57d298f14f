"""The demo of the controller."""
