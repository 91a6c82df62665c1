"""The launcher and the root actor, which together start and run a cluster."""
