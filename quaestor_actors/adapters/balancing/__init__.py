"""Serves the balancer's gRPC API, and monitors the health and load of all locations, without using actors."""
