"""The pure logic of the supervision tree, which decides when actors and agents start, restart and stop."""
