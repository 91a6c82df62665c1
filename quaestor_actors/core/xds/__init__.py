"""The decision logic of the xDS control plane: the state of each stream, and the resources to send."""
