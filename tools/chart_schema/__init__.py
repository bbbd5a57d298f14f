"""Generate the chart's schema."""
