"""Pure functions that turn the state of a cluster into lists, documents and text: one module for each list."""
