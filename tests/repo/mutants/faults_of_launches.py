"""Faults in the treatment of unfinished files, and in the start of a launcher."""

from __future__ import annotations

from repo.mutants.planting import Fault

_FILES = ("tests/unit/daemon/launcher/test_unfinished_files.py",)
_BOOT = ("tests/unit/daemon/launcher/test_configuration_after_boot.py",)

FAULTS_OF_LAUNCHES = (
    Fault(
        name="launches: an open file is read as it is",
        file="adapters/machine/file_writers.py",
        old="return True if isinstance(error, BlockingIOError) else None",
        new="return False if isinstance(error, BlockingIOError) else None",
        tests=_FILES,
    ),
    Fault(
        name="launches: a file that has changed during the reading counts",
        file="adapters/machine/file_writers.py",
        old=(
            "return next(\n"
            "            (\n"
            "                file\n"
            "                for file, content in contents.items()\n"
            "                if self.is_open_for_writing(file) or _differs_from_expected_content(file, "
            "content)\n"
            "            ),\n"
            "            None,\n"
            "        )"
        ),
        new="return next((file for file, content in contents.items() if self.is_open_for_writing(file)), None)",
        tests=_FILES,
    ),
    Fault(
        name="launches: an emptied file counts",
        file="daemon/launcher/configuration_source.py",
        old="elif emptied is not None:",
        new="elif False:",
        tests=_FILES,
    ),
    Fault(
        name="launches: a removal counts at once",
        file="core/changes/unfinished_files.py",
        old="FILE_REMOVAL_GRACE_S: Final = 10.0",
        new="FILE_REMOVAL_GRACE_S: Final = 0.0",
        tests=_FILES,
    ),
    Fault(
        name="launches: a launch needs valid files",
        file="daemon/launcher/start_configuration.py",
        old="return StartConfiguration(loaded_configuration=in_force, refusal=str(files))",
        new="raise files",
        tests=_FILES,
    ),
    Fault(
        name="launches: the watch forgets the files that a launch has refused",
        file="daemon/launcher/configuration_source.py",
        old="self._file_change_detector.mark_files_changed()",
        new="pass",
        tests=_FILES,
    ),
    Fault(
        name="launches: a boot ends all secrets",
        file="adapters/records/kept_secrets.py",
        old=(
            "bounded.write_with_timeout(persistent_directory, _write_persistent_secret_files, persisten"
            "t_directory, wanted)"
        ),
        new="pass",
        tests=_BOOT,
    ),
    Fault(
        name="launches: secrets in memory reach the disk",
        file="adapters/records/kept_secrets.py",
        old="            and not mounts.may_be_in_memory(paths.stat(name).st_dev)\n",
        new="",
        tests=_BOOT,
    ),
    Fault(
        name="launches: the start waits for members that cannot start",
        file="core/tree/readiness.py",
        old="count(_is_unsettled) == len(blocked)",
        new="count(_is_unsettled) == 0",
        tests=("tests/unit/core/tree/test_readiness.py",),
    ),
)
