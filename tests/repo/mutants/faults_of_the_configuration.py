"""Faults in how files, keys and values are read."""

from __future__ import annotations

from repo.mutants.planting import Fault

_FILES = ("tests/unit/config/test_encodings.py",)
_VALUES = ("tests/unit/config/test_values.py",)
_SLIPS = ("tests/unit/config/test_unintended_values.py",)

FAULTS_OF_THE_CONFIGURATION = (
    Fault(
        name="configuration: a tab at the end of a line ends a text",
        file="config/yaml/loader.py",
        old='while self.peek() in " \\t":',
        new='while self.peek() == " ":',
        tests=_FILES,
    ),
    Fault(
        name="configuration: an old code page is a fault in comments, too",
        file="config/yaml/document.py",
        old="return root if not text.invalid_bytes or _validate_utf8(root, text, report) else None",
        new="return root if not text.invalid_bytes and _validate_utf8(root, text, report) else None",
        tests=_FILES,
    ),
    Fault(
        name="configuration: the last port of a range is left out",
        file="config/yaml/lists.py",
        old="int(found[2]) + 1",
        new="int(found[2])",
        tests=_VALUES,
    ),
    Fault(
        name="configuration: a shell's variable is taken for a member's port",
        file="core/placeholders.py",
        old=r"(?<!\$)",
        new="",
        tests=("tests/unit/core/test_placeholders.py",),
    ),
    Fault(
        name="configuration: a lost backslash is not reported",
        file="config/keys/unintended_values.py",
        old="if any(_BACKSLASH_LOST_IN_SPLIT_PATTERN.fullmatch(piece) for piece in pieces):",
        new="if all(_BACKSLASH_LOST_IN_SPLIT_PATTERN.fullmatch(piece) for piece in pieces):",
        tests=_SLIPS,
    ),
    Fault(
        name="configuration: other spellings have another digest",
        file="config/digest.py",
        old='unicodedata.normalize("NFC", text)',
        new="text",
        tests=("tests/unit/config/test_digest.py",),
    ),
    Fault(
        name="configuration: a key is accepted and has no effect",
        file="config/agent_spec.py",
        old="        depends_on=depends_on,\n",
        new="        depends_on=depends_on,\n        startup_deadline_s=8.0,\n",
        tests=("tests/unit/config/test_keys_have_effects.py",),
    ),
)
