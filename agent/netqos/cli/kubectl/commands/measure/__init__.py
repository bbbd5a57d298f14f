"""kubectl netqos measure: fill a link, and time small requests meanwhile."""
