"""The launcher's work for a cluster of several hosts. A machine that stays alone never imports this package."""
