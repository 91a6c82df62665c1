"""Changes of a running cluster: commands and the HTTP API call these functions, and show the outcome."""
