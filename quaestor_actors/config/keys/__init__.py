"""Reads and validates the keys of the configuration, and builds the error messages for wrong ones."""
