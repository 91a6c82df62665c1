"""The decision logic of the root and the supervisors: their child actors, and relations between agents."""
