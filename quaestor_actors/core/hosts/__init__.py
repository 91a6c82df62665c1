"""The hosts of a cluster: which are online, which one coordinates, and where floating members run."""
