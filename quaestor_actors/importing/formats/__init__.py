"""Reads the file formats of other tools into trees that know the line of each value."""
