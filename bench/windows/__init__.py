"""What lowered receive windows must not cost: each case beside a release without them."""
