"""Connections from a cluster to the peers daemon."""
