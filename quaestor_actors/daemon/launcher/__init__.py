"""The launcher's process: it starts the actor tree, watches it, and replaces it if it is lost."""
