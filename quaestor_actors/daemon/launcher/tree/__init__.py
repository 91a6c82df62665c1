"""Runs the actor tree: prepares the machine for it, starts it, replaces it if it is lost, and stops it."""
