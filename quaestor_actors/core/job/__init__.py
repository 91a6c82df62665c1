"""Jobs, which are agents whose single member runs on a schedule."""
