"""The metrics actor, which serves Prometheus."""
