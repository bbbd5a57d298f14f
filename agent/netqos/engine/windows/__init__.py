"""Decide whose receive windows are lowered (`receivers`) and by which rates, and sum up the result (`coverage`)."""
