"""The HTTP API, which serves the same JSON documents that the commands print."""
