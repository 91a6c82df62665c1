"""The message classes that actors, launchers and commands exchange.

This is the bottom layer of the actors: it imports none of them.
"""
