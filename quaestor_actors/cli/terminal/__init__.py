"""The terminal of a command: its size and colours, its keys, and output that is redrawn in place."""
