"""The registry actor, and the keeper actor that maintains the etcd in which locations are stored."""
