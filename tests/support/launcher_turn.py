"""One turn of a launcher's loop, for tests of its parts."""

import select


def take_turn(callbacks, timeout_s=0):
    callbacks.run_readable(select.select(callbacks.fds, [], [], timeout_s)[0])
    callbacks.run_due()
