"""Translates the configuration of another tool into ours. This package never executes any of its input."""
