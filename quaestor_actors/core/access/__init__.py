"""Decides what each API token may do, and hides other agents from a token limited to some agents."""
