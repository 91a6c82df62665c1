"""Checks whether servers are healthy (by gRPC, TCP, HTTP or a command), and whether they are idle."""
