"""Helpers that every layer may use: time-limited file access, secret and PEM files, ports, and system calls."""
