"""The operations that change a running cluster, shared by the commands and the HTTP API."""
