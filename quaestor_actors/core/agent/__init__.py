"""Decides when the members of one agent start, restart and are replaced, and with which settings."""
