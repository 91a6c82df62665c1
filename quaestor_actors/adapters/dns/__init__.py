"""The balancer's DNS server, for clients that do not use gRPC."""
