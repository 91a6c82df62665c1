"""The registry actor, and the keeper of the etcd in which it stores the locations."""
