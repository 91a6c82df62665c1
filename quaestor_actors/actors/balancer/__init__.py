"""The actor that runs the balancer's gRPC server, and the reports about its xDS clients."""
