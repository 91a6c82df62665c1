"""`quaestor chaos`, which injects seeded random faults into a test cluster and checks that it recovers."""
