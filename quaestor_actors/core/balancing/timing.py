"""The times on which clients and balancers agree. The SDK's channels import this module, so it imports nothing."""

CLIENT_ARRIVAL_S = 0.1
"""Within this time, a client usually reaches the member that it was sent to."""
CLIENT_SILENCE_S = 3.0
"""After so long without a message, a client counts as hung, and loses its slots."""
AVOID_S = 1.0
"""How long calls stay away from a member where no server answered. Meanwhile, the balancers notice the failure, too."""
MIN_LONG_POLL_S = 1.0
"""How long a balancer keeps a poll open if nothing changes."""
MAX_LONG_POLL_S = 3.0
"""The same for a service whose clients need no current loads.

A longer wait saves requests, each of which costs a Python client as much as several calls. But it also delays the
client's next report, which comes with its next poll.
"""

TICK_S = 0.05
"""Between two ticks of a pool. Within that time, a message has usually arrived."""
