"""Starts real clusters, hosts, networks and browsers on this machine, for benchmarks and for end-to-end tests."""
