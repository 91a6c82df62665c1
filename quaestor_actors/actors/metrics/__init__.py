"""The metrics actor, which serves the cluster's metrics to Prometheus."""
