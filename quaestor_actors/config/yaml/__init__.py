"""Parses a file into YAML nodes that remember their line and column."""
