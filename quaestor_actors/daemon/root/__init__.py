"""The root actor, which supervises all other actors on a host, and its parts."""
