"""The balancer's gRPC server and its monitoring of all locations, independent of the balancer actor."""
