"""Translates another tool's configuration into a quaestor configuration, without executing any of it."""
