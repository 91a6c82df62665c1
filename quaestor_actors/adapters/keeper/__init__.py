"""The keeper of etcd, for clusters and for groups: it founds, joins, repairs and compacts it. `core.etcd` decides."""
