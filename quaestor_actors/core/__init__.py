"""The project's decision logic, as pure functions and immutable data without clock, I/O or actors."""
