"""What lowered receive windows must not cost: each case with them and without them."""
