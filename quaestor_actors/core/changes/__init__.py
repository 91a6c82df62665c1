"""Changes of the configuration: their differences, plan, steps, verdict and history."""
