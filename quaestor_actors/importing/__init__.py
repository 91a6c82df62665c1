"""Translates the configuration of another tool into ours. Nothing in this room runs anything from its input."""
