"""The entry points of the `quaestor` command and of its two older names."""

from __future__ import annotations

import sys

_INTERRUPTED_EXIT_CODE = 130
"""The exit code after Ctrl+C, as in `operations.exit_codes`, which takes longer to import."""


def main() -> None:
    """Entry point of `quaestor`."""
    _run_command(sys.argv[1:])


def main_cluster() -> None:
    """Entry point of `quaestor-cluster`, the legacy name for `quaestor cluster`."""
    _run_command(["cluster", *sys.argv[1:]])


def main_load_balancer() -> None:
    """Entry point of `quaestor-loadbalancer`, the legacy name for `quaestor load-balancer`."""
    _run_command(["load-balancer", *sys.argv[1:]])


def _run_command(arguments: list[str]) -> None:
    """Have a launcher run the command, if that is possible and quicker; else run it in this process."""
    # These imports take most of the time of a command, so each stands where it is needed.
    from quaestor_actors.cli import handover

    try:
        code = handover.hand_over(arguments) if handover.can_run_in_launcher(arguments) else None
    except KeyboardInterrupt:
        # Nothing was begun.
        sys.exit(_INTERRUPTED_EXIT_CODE)
    if code is not None:
        sys.exit(code)
    from quaestor_actors.cli.dispatch import DISPATCHER

    DISPATCHER.run_command(arguments)


if __name__ == "__main__":
    main()
