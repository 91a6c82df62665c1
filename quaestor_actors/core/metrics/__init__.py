"""The metrics that actors count, and their rendering in the Prometheus text format."""
