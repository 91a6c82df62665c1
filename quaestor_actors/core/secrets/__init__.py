"""Finds secrets, and masks them in configurations and in the output of programs."""
