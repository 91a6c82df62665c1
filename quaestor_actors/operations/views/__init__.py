"""Pure functions that turn the state of a cluster into tables, JSON documents and text.

There is one module for each listing.
"""
