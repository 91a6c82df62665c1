"""Implementations of the key-value store: an etcd client, and an in-memory store for use without etcd."""
