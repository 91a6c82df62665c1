"""Alerts: which incidents are reported, when, and in which words."""
