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
    "tests/unit/daemon/launcher/test_asked_changes.py",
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
        old="root=None if trouble else capabilities.get(ROOT),",
        new="root=None if trouble else before.root or capabilities.get(ROOT),",
        tests=_MEMBERSHIP,
    ),
    Fault(
        name="inquiry: a silent host is waited for without end",
        file="core/hosts/inquiry.py",
        old="return not self.awaited or now >= self.deadline",
        new="return not self.awaited",
        tests=_INQUIRY,
    ),
    Fault(
        name="inquiry: a lost host is waited for",
        file="actors/hosts/hosts_actor.py",
        old="replace(pending, inquiry=inquiry.without(pending.inquiry, name))",
        new="pending",
        tests=_INQUIRY,
    ),
    Fault(
        name="inquiry: an answer that comes late is shown as the present one",
        file="actors/hosts/hosts_actor.py",
        old="is_current=host.name in answers",
        new="is_current=host.name in self._trees",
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
        old="            self._pardon(now)\n",
        new="            pass\n",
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
        old="is_cut=has_too_many or lacks_some)",
        new="is_cut=has_too_many)",
        tests=_RECORDS,
    ),
    Fault(
        name="turns: the hosts after one that has failed change, too",
        file="core/hosts/turns.py",
        old="if any(faults.values()):",
        new="if all(faults.values()) and faults:",
        tests=_TURNS,
    ),
    Fault(
        name="turns: the operator's own host is the last one",
        file="core/hosts/turns.py",
        old="key=lambda name: name != own",
        new="key=lambda name: name == own",
        tests=_TURNS,
    ),
    Fault(
        name="carried files: a plan writes them",
        file="daemon/launcher/deploys.py",
        old="            elif request.only_plans:\n",
        new="            elif request.only_plans and not asked.write_files():\n",
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a file that did not come is left out of the check",
        file="daemon/launcher/asked_changes.py",
        old="if name in contents or name in there}",
        new="if name in contents}",
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a link is replaced by a file",
        file="adapters/records/configuration_files.py",
        old="place = os.path.realpath(file)",
        new="place = str(file)",
        tests=_CARRIED,
    ),
    Fault(
        name="carried files: a host of the first release is asked",
        file="actors/hosts/hosts_actor.py",
        old="and self._understands(name, asks[name])",
        new="",
        tests=_INQUIRY,
    ),
    Fault(
        name="messages: a host of the first release gets a class that it does not know",
        file="transport/wire.py",
        old="if name in _NEWER and self._version != UNHEARD:",
        new="if name in _NEWER and self._version == 7:",
        tests=("tests/unit/transport/test_wire_messages.py",),
    ),
    Fault(
        name="agreement: a first declaration brings back what a change has removed",
        file="core/hosts/agreement.py",
        old="if item not in agreement.changed and count >",
        new="if count >",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a rollback takes members from other hosts",
        file="core/hosts/agreement.py",
        old="if is_old and item != _HOST + name}",
        new="if False}",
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
        old="(self.cluster, key))} - declared",
        new="(self.cluster, key))}",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="agreement: a host that is not listed keeps the coordination",
        file="core/hosts/roles.py",
        old=" or self.is_unlisted(found.value):",
        new=":",
        tests=_CONFIGURATIONS,
    ),
    Fault(
        name="hosts: a connection comes from the address that the kernel chooses",
        file="transport/transport.py",
        old="if make is socket.socket and self._networks:",
        new="if False:",
        tests=("tests/unit/transport/test_convention.py",),
    ),
)
