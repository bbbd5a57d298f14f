"""Keys, the four kinds, selectors, claims and slim records of watched objects. No I/O."""
