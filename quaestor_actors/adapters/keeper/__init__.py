"""The keeper, which founds, joins, repairs and compacts the etcd of a cluster or of groups.

The decisions are made in `core.etcd`.
"""
