"""Where commands get what they show: from running clusters, from files, from etcd."""
