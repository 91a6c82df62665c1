"""The xDS control plane, which serves the locations of services to standard gRPC clients.

It needs the extra `xds`, and is imported only where it is configured.
"""
