"""Faults in the answers of DNS, and in what the balancer knows of servers without gRPC."""

from __future__ import annotations

from repo.mutants.planting import Fault

_NAMES = ("tests/unit/core/dns/test_dns_names.py",)
_CHOICE = ("tests/unit/core/dns/test_dns_choice.py",)
_ANSWERS = ("tests/unit/adapters/dns/test_dns_answers.py",)
_SERVER = ("tests/unit/adapters/dns/test_dns_server.py",)

FAULTS_OF_DNS = (
    Fault(
        name="dns: gRPC takes locations for balancers",
        file="core/dns/names.py",
        old="if of_srv is not None and of_srv[1] == _GRPCLB_LABEL:",
        new="if of_srv is None and name == _GRPCLB_LABEL:",
        tests=_NAMES,
    ),
    Fault(
        name="dns: a name above services does not exist",
        file="core/dns/names.py",
        old=" or name in index.parent_names",
        new="",
        tests=_NAMES,
    ),
    Fault(
        name="dns: the last of several services gets the name",
        file="core/dns/names.py",
        old="service=min(found)",
        new="service=found[-1]",
        tests=_NAMES,
    ),
    Fault(
        name="dns: the best location is not the first one",
        file="adapters/dns/answers.py",
        old="places.sort(key=lambda place: place.weighted_location.location not in best)",
        new="places.sort(key=lambda place: place.weighted_location.location in best)",
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: a question without an answer counts as a request",
        file="adapters/dns/answers.py",
        old="        if not places:\n",
        new="        if not choices:\n",
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: the addresses lose their order",
        file="adapters/dns/answers.py",
        old="return [_build_record(name, _select_record_type(address).name, str(address)) for address in addresses]",
        new=(
            "return [\n"
            "        _build_record(name, _select_record_type(address).name, str(address)) for address i"
            "n sorted(addresses, key=str)\n"
            "    ]"
        ),
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: two servers answer each other for ever",
        file="adapters/dns/answers.py",
        old="        if query.flags & dns.flags.QR:\n",
        new="        if query.flags & dns.flags.TC:\n",
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: a long answer is not cut for UDP",
        file="adapters/dns/answers.py",
        old="longest = min(query.payload, MAX_UDP_BYTES) if is_udp else MAX_TCP_BYTES",
        new="longest = MAX_TCP_BYTES",
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: a balancer without a view says that a service does not exist",
        file="adapters/dns/answers.py",
        old="if not self._discovery.has_registrations:",
        new="if self._discovery.view is None:",
        tests=_ANSWERS,
    ),
    Fault(
        name="dns: a server without gRPC stays in the answers after its end",
        file="adapters/dns/location_watch.py",
        old="                self.non_grpc_servers.discard(key)\n",
        new="",
        tests=_SERVER,
    ),
    Fault(
        name="dns: a server without gRPC hears of it all the time",
        file="adapters/dns/location_watch.py",
        old="                self._grpc_watch.remove(key)\n",
        new="",
        tests=_SERVER,
    ),
    Fault(
        name="dns: a server without gRPC is not found again",
        file="adapters/dns/location_watch.py",
        old="(not accepts or self._loop.time() >= grpc_at)",
        new="self._loop.time() >= grpc_at",
        tests=_SERVER,
    ),
    Fault(
        name="dns: a server that says NOT_SERVING is named",
        file="adapters/dns/location_watch.py",
        old="    return not any(service.has_failed for service in report.services)\n",
        new="    return report.health is not Health.NOT_SERVING\n",
        tests=_SERVER,
    ),
    Fault(
        name="dns: a static location counts as checked",
        file="adapters/dns/location_watch.py",
        old="        if not key.is_static:\n",
        new="        if key is not None:\n",
        tests=_SERVER,
    ),
    Fault(
        name="dns: multicast DNS keeps the port from us",
        file="adapters/dns/server.py",
        old="bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)",
        new="bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(kind is socket.SOCK_STREAM))",
        tests=_SERVER,
    ),
    Fault(
        name="addresses: the first address of a name is taken, whether it answers or not",
        file="adapters/connections/addresses.py",
        old="    if len(found) == 1:\n",
        new="    if found:\n",
        tests=("tests/unit/adapters/connections/test_addresses.py",),
    ),
    Fault(
        name="dns: refused connections stay counted",
        file="adapters/dns/server.py",
        old="self._open_connections -= 1",
        new="self._open_connections -= is_accepted",
        tests=("tests/unit/adapters/dns/test_dns_server.py",),
    ),
    Fault(
        name="dns: any number of questions may wait",
        file="adapters/dns/server.py",
        old="if self._unanswered_query_count < MAX_PENDING_UDP_QUERIES:",
        new="if True:",
        tests=("tests/unit/adapters/dns/test_dns_server.py",),
    ),
    Fault(
        name="dns: answered questions stay counted",
        file="adapters/dns/server.py",
        old="self._unanswered_query_count -= 1",
        new="pass",
        tests=("tests/unit/adapters/dns/test_dns_server.py",),
    ),
    Fault(
        name="dns: any number of connections are served",
        file="adapters/dns/server.py",
        old="is_accepted = self._open_connections <= MAX_TCP_CONNECTIONS",
        new="is_accepted = True",
        tests=("tests/unit/adapters/dns/test_dns_server.py",),
    ),
)
