"""Runs `adapters.balancing.ranking_plugin` as a program.

A running launcher starts it by this name, also after an upgrade of the package. So this module must not move.
"""

import sys

from quaestor_actors.adapters.balancing.ranking_plugin import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
