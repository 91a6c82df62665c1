"""Faults in what operators see of the clients that use xDS, and in the bootstrap of such clients."""

from __future__ import annotations

from repo.mutants.planting import Fault

_NEWS = ("tests/unit/core/xds/test_xds_repeated.py",)
_LISTED = ("tests/unit/actors/balancer/test_xds_clients.py",)
_COMMANDS = ("tests/unit/cli/commands/test_xds_command.py",)
_BOOTSTRAP = ("tests/unit/cli/commands/test_xds_bootstrap.py",)

FAULTS_OF_XDS_CLIENTS = (
    Fault(
        name="xds clients: a repeated rejection is reported again after a while",
        file="core/xds/new_rejections.py",
        old="        if last.pop(key, None) is None:\n",
        new="        if key in last:\n            continue\n        if last.pop(key, None) is None:\n",
        tests=_NEWS,
    ),
    Fault(
        name="xds clients: those of the other frontends are missing",
        file="actors/balancer/balancer_actor.py",
        old="if request.remaining_frontends:",
        new=(
            "if not request.remaining_frontends:\n            return\n        if len(request.remaining_frontends) > 1:"
        ),
        tests=_LISTED,
    ),
    Fault(
        name="xds clients: a client's reason can forge lines",
        file="actors/balancer/xds_clients.py",
        old="reason = to_printable_line(rejection.reason, max_length=MAX_REJECTION_REASON_CHARS)",
        new="reason = rejection.reason[:MAX_REJECTION_REASON_CHARS]",
        tests=_LISTED,
    ),
    Fault(
        name="xds clients: rejections of the other frontends are no events",
        file="actors/balancer/balancer_actor.py",
        old="if self._xds_reporter is not None and rejected:",
        new="if self._xds_reporter is not None and rejected and self._is_first_balancer:",
        tests=_LISTED,
    ),
    Fault(
        name="xds clients: the address of a member does not lead to the clients of its services",
        file="actors/balancer/xds_clients.py",
        old="build_resource_name(each.scope, each.service_name) for each in locations if each.address in wanted",
        new=(
            "build_resource_name(each.scope, each.service_name)\n"
            "                for each in locations\n"
            "                if each.address == request.service_filter"
        ),
        tests=_LISTED,
    ),
    Fault(
        name="xds clients: a cluster of an earlier version is asked for them",
        file="operations/queries/xds_clients.py",
        old=(
            "serving = [\n"
            "        name for name, host in index_hosts_by_name(status).items() if host.tree is not Non"
            "e and host.tree.xds_address\n"
            "    ]"
        ),
        new="serving = [name for name, host in index_hosts_by_name(status).items() if host.tree is not None]",
        tests=_COMMANDS,
    ),
    Fault(
        name="xds clients: explain names those that reject nothing",
        file="operations/reports/explain.py",
        old="    return tuple(row for row in found if row.client.rejections)\n",
        new="    return tuple(found)\n",
        tests=_COMMANDS,
    ),
    Fault(
        name="xds bootstrap: the balancer of another host comes first",
        file="core/xds/bootstrap.py",
        old="for host in (own, *others))",
        new="for host in (*others, own))",
        tests=_BOOTSTRAP,
    ),
    Fault(
        name="xds bootstrap: a link to a certificate is followed, so a renewed one is not found",
        file="cli/commands/xds_bootstrap.py",
        old="return None if name is None else make_absolute(name)",
        new="return None if name is None else str(Path(name).resolve())",
        tests=_BOOTSTRAP,
    ),
    Fault(
        name="xds bootstrap: members take the place of one that their agent names",
        file="core/agent/xds_variables.py",
        old="{*environment, *dict(spec.environment), *dict(spec.secrets)}",
        new="{*environment}",
        tests=("tests/scenarios/test_starts.py",),
    ),
)
