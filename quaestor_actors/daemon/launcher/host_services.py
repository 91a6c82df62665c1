"""Creates the launcher's parts for several hosts. A machine that stays alone never imports this module."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.daemon.launcher.catch_up import ReleaseCatchUp
from quaestor_actors.daemon.launcher.cookie_changes import CookieChanger
from quaestor_actors.daemon.launcher.deploys import DeployManager
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.history_replies import HistoryServer
from quaestor_actors.daemon.launcher.host_list_edits import HostListEditor
from quaestor_actors.daemon.launcher.host_list_sync import HostListSync
from quaestor_actors.daemon.launcher.host_setup import HostSetup
from quaestor_actors.daemon.launcher.joining import JoinService
from quaestor_actors.daemon.launcher.leaving import LeaveHandler
from quaestor_actors.daemon.launcher.port_probes import PortProbeServer


def create_host_services(
    host: HostSetup, deploys: DeployManager, send_to_root: Callable[[object], None], print_line: Callable[[str], None]
) -> list[EventSource]:
    """Return the parts that follow the release and the list of hosts, and that answer each `LauncherRequest`."""
    logs, editor = host.directories.logs, HostListEditor(deploys, print_line)
    return [
        CookieChanger(host, print_line),
        JoinService(logs, host.cookies, lambda: deploys.spec, print_line),
        LeaveHandler(lambda: deploys.running_spec, send_to_root, print_line),
        PortProbeServer(lambda: deploys.running_spec),
        HistoryServer(deploys.changes.store.read),
        ReleaseCatchUp(deploys, print_line),
        editor,
        HostListSync(deploys, editor, logs, send_to_root, print_line),
    ]
