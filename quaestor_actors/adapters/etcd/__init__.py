"""Access to etcd: the client that implements the key-value store, backups, and etcd's own files and program."""
