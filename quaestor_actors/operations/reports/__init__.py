"""The lists that commands and the HTTP API show: one function for each of them."""
