"""The root actor, and all that it keeps."""
