"""Runs `adapters.members.fencing_watchdog` as a program.

A running launcher starts it by this name, also after an upgrade of the package. So this module must not move.
"""

from quaestor_actors.adapters.members.fencing_watchdog import main

if __name__ == "__main__":
    main()
