"""The balancer actor."""
