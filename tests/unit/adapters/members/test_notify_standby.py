"""The sockets of `probe: notify`. tests/e2e/clusters/test_notify.py has the standby itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.adapters.members import notify_standby


@pytest.mark.parametrize(("is_abstract", "first_character"), [(False, "/"), (True, "@")])
def test__reopen_socket__has_the_same_address__also_if_an_earlier_process_left_a_file(
    tmp_path: Path, first_character: str, *, is_abstract: bool
) -> None:
    name = notify_standby.build_socket_name(str(tmp_path))
    notify_standby.open_socket(name, is_abstract=False).close()
    with notify_standby.open_socket(name, is_abstract=is_abstract) as bound:
        address = notify_standby.get_address(bound)
    reopened = notify_standby.reopen_socket(name)
    again = notify_standby.get_address(reopened)
    notify_standby.discard_socket(reopened)
    assert (again, address[0]) == (address, first_character)
