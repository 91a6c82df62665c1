"""Delivers alerts about incidents to a program, a webhook or a mailbox."""
