"""The parts of `maintenance.py`."""
