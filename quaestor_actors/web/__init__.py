"""The HTTP API, the web dashboard, and the actor that serves them and monitors its host."""
