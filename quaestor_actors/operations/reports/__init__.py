"""Fetches the listings that commands and the HTTP API show, with one function per listing."""
