"""Backups: what they contain, their file format, and what a restore changes."""
