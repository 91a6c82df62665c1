"""Starts, tags, measures and stops the processes of members."""
