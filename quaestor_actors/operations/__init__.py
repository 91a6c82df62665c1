"""The actions, reports, waits, queries and views that the commands and the HTTP API share.

This package does not import click.
"""
