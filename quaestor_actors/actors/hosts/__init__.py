"""The actors of a cluster on several hosts: one tracks the other hosts, and one places floating members."""
