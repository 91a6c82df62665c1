"""What puts a running cluster together: the launcher, and the root actor."""
