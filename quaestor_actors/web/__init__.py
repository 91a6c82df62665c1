"""The HTTP API, the web page, and the actor that serves them and observes its host."""
