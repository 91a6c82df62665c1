"""The actors that supervise one agent and check the health of its members."""
