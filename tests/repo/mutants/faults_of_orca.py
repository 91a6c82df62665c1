"""Faults in the reports by which clients weight the members of a service, and in calls that go by xDS."""

from __future__ import annotations

from repo.mutants.planting import Fault

_REPORTS = ("tests/unit/worker/test_orca.py",)

FAULTS_OF_ORCA = (
    Fault(
        name="orca: a member that fails at once looks like a fast one",
        file="worker/results.py",
        old="if self.is_late() or code in SERVER_ERROR_CODES:",
        new="if self.is_late():",
        tests=_REPORTS,
    ),
    Fault(
        name="orca: the report replaces the metadata of the service",
        file="worker/counting.py",
        old="(*(metadata or ()), *report)",
        new="report",
        tests=_REPORTS,
    ),
    Fault(
        name="orca: a queue counts like work, so weights swing",
        file="worker/throughput.py",
        old="WAITING_REQUEST_WEIGHT = 0.1",
        new="WAITING_REQUEST_WEIGHT = 1.0",
        tests=_REPORTS,
    ),
    Fault(
        name="orca: a pause makes a member look slow",
        file="worker/throughput.py",
        old="if self._samples and running:",
        new="if self._samples:",
        tests=_REPORTS,
    ),
    Fault(
        name="orca: the first requests after a start decide about the weight",
        file="worker/throughput.py",
        old="MIN_STARTUP_WINDOW_S = 1.0",
        new="MIN_STARTUP_WINDOW_S = 0.01",
        tests=_REPORTS,
    ),
    Fault(
        name="balancing: long calls skip the balancer although other hosts call, too",
        file="client/choice.py",
        old=(
            "self._is_only_host_calling_service = (\n"
            "            is_explained\n"
            "            and self._recent_call_count_of_this_host\n"
            "            >= MIN_CALL_FRACTION_OF_ONLY_CLIENT * self._recent_call_count_of_all_hosts\n"
            "        )"
        ),
        new="self._is_only_host_calling_service = is_explained",
        tests=("tests/unit/client/test_client_choice.py",),
    ),
    Fault(
        name="balancing: the calls of other processes do not count",
        file="client/choice.py",
        old=(
            "return member.running_calls + (\n"
            "            0\n"
            "            if member.host_table_row is None\n"
            "            else self._host_call_table.count_other_processes_calls(member.host_table_row)\n"
            "        )"
        ),
        new="return member.running_calls + (0)",
        tests=("tests/unit/client/test_client_members.py",),
    ),
    Fault(
        name="balancing: errors of the caller eject a member",
        file="client/routing.py",
        old="has_failed = None if code is None or code is grpc.StatusCode.CANCELLED else code in SERVER_ERROR_CODES",
        new=(
            "has_failed = None if code is None or code is grpc.StatusCode.CANCELLED else code is not grpc.StatusCode.OK"
        ),
        tests=("tests/unit/client/test_client_members.py",),
    ),
    Fault(
        name="balancing: a hung balancer takes the whole time of a call",
        file="client/routing.py",
        old="DISCOVERY_TIMEOUT_FRACTION = 0.25",
        new="DISCOVERY_TIMEOUT_FRACTION = 1.0",
        tests=("tests/unit/client/test_client_outages.py",),
    ),
    Fault(
        name="balancing: members that fail alike are ejected",
        file="core/balancing/ejection.py",
        old=(
            "siblings = compared = self._healthy_members_call_counts.subtract(run.service_calls_at_firs"
            "t_failure).subtract(\n"
            "            run.member_calls\n"
            "        )"
        ),
        new="siblings = compared = CallCounts(self._healthy_members_call_counts.ended, 0)",
        tests=("tests/unit/core/balancing/test_ejection.py",),
    ),
)
