"""The peers daemon: one process on each host that maintains the membership of services in their groups.

The first service that joins a group starts it, and it ends soon after the last one. It belongs to no cluster's tree, so
that leaders keep leading while a cluster is restarted. docs/peers-protocol.md has the messages with which services and
commands talk to it. `core.peers.session` decides.
"""
