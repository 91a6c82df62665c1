"""Lets a new machine fetch the configuration and the cookie from a host of a running cluster."""
