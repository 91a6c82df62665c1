"""The HTTP gateway of a service: a client of its queue, in a process of its own. `config/gateway.py` starts it."""
