"""The actors of the supervision tree, which do the I/O around the pure logic in `core`."""
