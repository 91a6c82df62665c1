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
        old=("_REVERTED_OUTCOMES: Final = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.ABORTED})"),
        new="_REVERTED_OUTCOMES: Final = frozenset({ConfigurationOutcome.ABORTED})",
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
        old="self._last_number = max(self._last_number, last) + 1",
        new="self._last_number = self._last_number + 1",
        tests=_FILES,
    ),
    Fault(
        name="former configurations: what a full disk refused is forgotten",
        file="adapters/records/history.py",
        old="found = found | self._select_unwritten_entries(found)",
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
        old="return next(found, self.absolute_config_directory / file_name)",
        new="return self.absolute_config_directory / file_name",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: programs are looked for in the present release",
        file="config/checks/process.py",
        old="real = replace_symlinks_with_targets(candidate, links) if candidate in candidates else candidate",
        new="real = candidate if candidate in candidates else candidate",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: a release that was removed is looked for",
        file="util/directory_names.py",
        old=(
            "return {\n"
            "        link: target if paths.is_directory(target) else paths.resolve_symlinks(link) for l"
            "ink, target in links.items()\n"
            "    }"
        ),
        new="return {link: target for link, target in links.items()}",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: members start in the present release",
        file="adapters/members/launching.py",
        old="        spec = pin_paths_to_original_link_targets(spec)\n",
        new="",
        tests=_AGAIN,
    ),
    Fault(
        name="former configurations: members are checked by the present release",
        file="adapters/health/plain_probes.py",
        old="moved = find_retargeted_links(self._pinned_symlink_targets)",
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
        old="for group in SequenceMatcher(None, old, new).get_grouped_opcodes(_DIFF_CONTEXT_LINES):",
        new="for group in SequenceMatcher(None, old_masked, new_masked).get_grouped_opcodes(_DIFF_CONTEXT_LINES):",
        tests=("tests/unit/config/test_difference.py",),
    ),
)
