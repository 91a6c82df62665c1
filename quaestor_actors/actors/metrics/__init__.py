"""The actor that serves Prometheus metrics, and the functions that build them."""
