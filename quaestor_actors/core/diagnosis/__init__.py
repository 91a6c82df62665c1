"""Known problems of a cluster and its members, and their remedies."""
