"""The actors of a multi-host cluster, which track the other hosts and place floating members."""
