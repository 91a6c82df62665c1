"""The HTTP API: the same documents as the commands show, for programs."""
