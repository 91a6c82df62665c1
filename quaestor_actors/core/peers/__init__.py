"""The decision logic of groups: which processes are members, and which member leads."""
