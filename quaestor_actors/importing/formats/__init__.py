"""Parsers for the file formats of other tools, which record the source line of each value."""
