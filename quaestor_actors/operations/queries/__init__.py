"""The queries that fetch the data of commands: from running clusters, from files, from etcd."""
