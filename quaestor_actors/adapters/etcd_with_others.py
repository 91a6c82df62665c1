"""Runs `adapters.keeper.etcd_starter` as a program.

A running launcher starts it by this name, also after an upgrade of the package. So this module must not move.
"""

import sys

from quaestor_actors.adapters.keeper.etcd_starter import main
from quaestor_actors.errors import OperationError

if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2:])
    except (OperationError, OSError) as error:
        sys.exit(f"quaestor: error: etcd cannot start: {error}")
