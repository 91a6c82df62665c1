"""Decisions about running a managed etcd: its arguments, its cluster, and its password file."""
