"""Jobs: agents whose one member runs by the clock."""
