"""All input and output, with a package for each subject: processes, servers, etcd, files, the machine."""
