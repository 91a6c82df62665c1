"""The root actor and its parts."""
