"""The balancer without its actor: its gRPC server, and the monitoring of all locations."""
