"""Runs `adapters.members.actor_class` as a program.

A running launcher starts it by this name, also after an upgrade of the package. So this module must not move.
"""

import sys

from quaestor_actors.adapters.members.actor_class import main

if __name__ == "__main__":
    sys.exit(main())
