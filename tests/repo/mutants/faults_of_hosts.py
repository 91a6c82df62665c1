"""Faults in what hosts know of each other, and in what is asked of them."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MEMBERSHIP = ("tests/unit/core/hosts/test_membership.py", "tests/unit/actors/hosts/test_hosts_actor.py")
_INQUIRY = ("tests/unit/core/hosts/test_inquiry.py", "tests/unit/actors/hosts/test_hosts_actor.py")
_SELECTOR = ("tests/unit/core/hosts/test_selector.py",)
_CONVENTION = ("tests/unit/transport/test_convention_stall.py",)
_RECORDS = ("tests/unit/actors/hosts/test_records.py",)
_TURNS = ("tests/unit/core/hosts/test_rollout_order.py",)
_CONFIGURATIONS = ("tests/unit/core/hosts/test_coordination_configurations.py",)
_CARRIED = (
    "tests/unit/daemon/launcher/test_requested_changes.py",
    "tests/unit/adapters/records/test_configuration_files.py",
)

FAULTS_OF_HOSTS = (
    Fault(
        name="hosts: every greeting is news",
        file="core/hosts/membership.py",
        old="None if was_there else after",
        new="after",
        tests=_MEMBERSHIP,
    ),
    Fault(
        name="hosts: a root that was replaced is not taken",
        file="core/hosts/membership.py",
        old="root_address=None if version_error else capabilities.get(ROOT_ADDRESS_CAPABILITY),",
        new=(
            "root_address=None if version_error else before.root_address or capabilities.get(ROOT_ADDRESS_CAPABILITY),"
        ),
        tests=_MEMBERSHIP,
    ),
    Fault(
        name="inquiry: a silent host is waited for without end",
        file="core/hosts/inquiry.py",
        old="return not self.hosts_yet_to_answer or now >= self.deadline",
        new="return not self.hosts_yet_to_answer",
        tests=_INQUIRY,
    ),
    Fault(
        name="inquiry: a lost host is waited for",
        file="actors/hosts/hosts_actor.py",
        old=(
            "self._pending_requests[number] = replace(\n"
            "                pending, host_answers=inquiry.stop_waiting_for_host(pending.host_answers, "
            "name)\n"
            "            )"
        ),
        new="self._pending_requests[number] = pending",
        tests=_INQUIRY,
    ),
    Fault(
        name="inquiry: an answer that comes late is shown as the present one",
        file="actors/hosts/hosts_actor.py",
        old="hosts.append(replace(view, is_current=host.name in answers))",
        new="hosts.append(replace(view, is_current=host.name in self._last_tree_views_by_host))",
        tests=_INQUIRY,
    ),
    Fault(
        name="selector: a lost host's member is commanded",
        file="core/hosts/selector.py",
        old="if members and meant[each].is_reachable}",
        new="if members}",
        tests=_SELECTOR,
    ),
    Fault(
        name="selector: a host that was never heard has nobody",
        file="core/hosts/selector.py",
        old="(found[each] or meant[each].members is None)]",
        new="found[each]]",
        tests=_SELECTOR,
    ),
    Fault(
        name="convention: a host that stood still takes the others for lost",
        file="transport/convention.py",
        old="self._extend_heartbeat_deadlines(now)",
        new="pass",
        tests=_CONVENTION,
    ),
    Fault(
        name="convention: who is silent is pardoned again and again",
        file="transport/convention.py",
        old="member.is_pardoned = True",
        new="member.is_pardoned = False",
        tests=_CONVENTION,
    ),
    Fault(
        name="records: a cut page counts as complete",
        file="actors/hosts/record_replies.py",
        old="is_cut=kept != lines,",
        new="is_cut=False,",
        tests=_RECORDS,
    ),
    Fault(
        name="records: unread events do not count as missing",
        file="actors/hosts/record_replies.py",
        old="return EventsReply(request_id=request.request_id, events=events, is_cut=len(found) > allowed)",
        new="return EventsReply(request_id=request.request_id, events=events, is_cut=False)",
        tests=_RECORDS,
    ),
    Fault(
        name="turns: the hosts after one that has failed change, too",
        file="core/hosts/rollout_order.py",
        old="if any(errors.values()):",
        new="if all(errors.values()) and errors:",
        tests=_TURNS,
    ),
    Fault(
        name="turns: the operator's own host is the last one",
        file="core/hosts/rollout_order.py",
        old="key=lambda name: name != own",
        new="key=lambda name: name == own",
        tests=_TURNS,
    ),
    Fault(
        name="carried files: a plan writes them",
        file="daemon/launcher/deploys.py",
        old="elif request.only_plans:",
        new="elif request.only_plans and not loaded.write_files():",
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a file that did not come is left out of the check",
        file="daemon/launcher/requested_changes.py",
        old=(
            "places = {\n"
            "        name: there.get(name, own[0].parent / name) for name in _TRANSFERABLE_FILES if nam"
            "e in contents or name in there\n"
            "    }"
        ),
        new=(
            "places = {name: there.get(name, own[0].parent / name) for name in _TRANSFERABLE_FILES if name in contents}"
        ),
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a link is replaced by a file",
        file="adapters/records/configuration_files.py",
        old="target = Path(os.path.realpath(file))",
        new="target = file",
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a host of the first release is asked",
        file="actors/hosts/hosts_actor.py",
        old="if name in roots and not self._explain_unsupported_request(name, asks[name])]",
        new="if name in roots]",
        tests=_INQUIRY,
    ),
    Fault(
        name="messages: a host of the first release gets a class that it does not know",
        file="transport/wire.py",
        old="if name in _CLASSES_NOT_IN_V1 and self._receiver_protocol_version != UNKNOWN_VERSION:",
        new="if name in _CLASSES_NOT_IN_V1 and self._receiver_protocol_version == 7:",
        tests=("tests/unit/transport/test_wire_messages.py",),
    ),
    Fault(
        name="agreement: a first declaration brings back what a change has removed",
        file="core/hosts/agreement.py",
        old=(
            "if item not in agreement.hosts_and_agents_set_by_change\n"
            "        and count > agreement.count_by_host_or_agent.get(item, 0)"
        ),
        new="if count > agreement.count_by_host_or_agent.get(item, 0)",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a rollback takes members from other hosts",
        file="core/hosts/agreement.py",
        old=(
            "held = {\n"
            "            name: counts.get(item, 0) for name, counts in others.items() if is_old and ite"
            "m != _HOST_KEY_PREFIX + name\n"
            "        }"
        ),
        new="held = {name: counts.get(item, 0) for name, counts in others.items() if False}",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a member of a host of version 0.2 is deleted",
        file="core/hosts/agreement.py",
        old="return is_known and not",
        new="return not",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a record is deleted while a host has the job",
        file="core/hosts/roles.py",
        old=(
            "jobs = {\n"
            "            slot for key in self.entries if (slot := cluster_keys.parse_job_record_key(sel"
            "f.cluster, key))\n"
            "        } - declared"
        ),
        new=("jobs = {slot for key in self.entries if (slot := cluster_keys.parse_job_record_key(self.cluster, key))}"),
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a host that is not listed keeps the coordination",
        file="core/hosts/roles.py",
        old="if found is None or self.is_host_excluded_from_cluster(found.value):",
        new="if found is None:",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="hosts: a connection comes from the address that the kernel chooses",
        file="transport/transport.py",
        old="if make is socket.socket and self._allowed_networks:",
        new="if False:",
        tests=("tests/unit/transport/test_convention.py",),
    ),
)
