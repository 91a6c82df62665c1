"""Waiting for members to reach the state that a command such as `start` or `apply` requested."""
