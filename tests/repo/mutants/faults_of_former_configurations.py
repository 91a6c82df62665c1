"""Faults in the history of configurations, and in reading one of them again."""

from __future__ import annotations

from repo.mutants.planting import Fault

_FILES = ("tests/unit/adapters/records/test_history.py",)
_AGAIN = ("tests/unit/config/test_previous_configurations.py",)
_SHOWN = ("tests/unit/cli/commands/test_history_command.py",)

FAULTS_OF_FORMER_CONFIGURATIONS = (
    Fault(
        name="former configurations: a failed one counts as in force",
        file="core/changes/history.py",
        old="frozenset({Result.ROLLED_BACK, Result.ABORTED})",
        new="frozenset({Result.ABORTED})",
        tests=_FILES,
    ),
    Fault(
        name="former configurations: another release of the same files counts as the same",
        file="core/configuration.py",
        old="(self.folder, self.links) == (other.folder, other.links)",
        new="self.folder == other.folder",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: a file that cannot be read loses its number",
        file="adapters/records/history.py",
        old="max(self._last, last) + 1",
        new="self._last + 1",
        tests=_FILES,
    ),
    Fault(
        name="former configurations: what a full disk refused is forgotten",
        file="adapters/records/history.py",
        old="found = found | self._unwritten_beside(found)",
        new="pass",
        tests=_FILES,
    ),
    Fault(
        name="former configurations: the one to go back to is removed as too old",
        file="adapters/records/history.py",
        old="{last_good.number, last_good.former}",
        new="{last_good.former}",
        tests=_FILES,
    ),
    Fault(
        name="former configurations: the balancer's present file is read",
        file="config/files.py",
        old="return next(found, self.folder / file_name)",
        new="return self.folder / file_name",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: programs are looked for in the present release",
        file="config/checks/process.py",
        old="real = followed(candidate, links)",
        new="real = candidate",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: a release that was removed is looked for",
        file="util/directory_names.py",
        old="link: target if paths.is_folder(target) else paths.real(link)",
        new="link: target",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: members start in the present release",
        file="adapters/members/launching.py",
        old="        spec = in_its_release(spec)\n",
        new="",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: members are checked by the present release",
        file="adapters/health/plain_probes.py",
        old="moved = moved_away(self._links)",
        new="moved = dict[str, str]()",
        tests=("tests/unit/adapters/health/test_probe_exec.py",),
    ),
    Fault(
        name="former configurations: a name that begins like a link is taken for it",
        file="util/directory_names.py",
        old=r"(?![\w.-])",
        new="",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: a comment makes files other ones",
        file="operations/queries/history.py",
        old="return now == then",
        new="return False",
        tests=_SHOWN,
    ),
    Fault(
        name="former configurations: a changed secret is no difference",
        file="config/difference.py",
        old="SequenceMatcher(None, old, new)",
        new="SequenceMatcher(None, old_shown, new_shown)",
        tests=("tests/unit/config/test_difference.py",),
    ),
)
