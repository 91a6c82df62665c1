"""A change of the configuration as one transaction: its plan, what runs meanwhile, and its progress."""
