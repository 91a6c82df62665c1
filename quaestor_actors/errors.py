"""All errors that this project raises on purpose, in one small tree.

An error has its facts as fields, and builds its message from them. The command line maps each class to an exit code, in
`quaestor_actors.operations.exit_codes`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


class QuaestorError(Exception):
    """The base class of all errors that a caller may want to handle."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class ConfigFault:
    """One error in a configuration file, with its place and, if known, the remedy."""

    file: str
    line: int
    """The line number, from 1; 0 when the error concerns the file as a whole."""
    column: int
    """The column number, from 1; 0 when the error concerns the file as a whole."""
    path: str
    """The place in the document, e.g. `agents[1].ports[0]`; empty for the document itself."""
    message: str
    may_pass: bool = False
    """Whether the error may be temporary: the file may be correct, and a prerequisite may appear soon."""
    is_lack: bool = False
    """Whether this machine misses a prerequisite for a part of the cluster. At a start this is only a warning."""

    def __str__(self) -> str:
        """Return `file:line:column: path: message`. Editors can jump to such a place."""
        place = self.file if self.line == 0 else f"{self.file}:{self.line}:{self.column}"
        return ": ".join(part for part in (place, self.path, self.message) if part)


class ConfigError(QuaestorError):
    """The configuration cannot be used; `faults` has all of its errors, in file order."""

    def __init__(self, faults: tuple[ConfigFault, ...], spec: Any = None, configuration: Any = None) -> None:
        """Take all errors at once, so that one run shows them all.

        Args:
            faults: at least one error.
            spec: the `ClusterSpec` of the files. It is kept only if this machine lacks something, and the files are
                correct.
            configuration: the content of the files, as `LoadedCluster` has it, as far as it was read. The attribute
                `configuration` keeps it with `spec`; the attribute `read` keeps it whatever the errors are.
        """
        super().__init__("\n".join(str(problem) for problem in faults))
        self.faults = faults
        is_usable = all(problem.is_lack for problem in faults)
        self.spec = spec if is_usable else None
        self.configuration: Any = configuration if is_usable else None
        self.read: Any = configuration

    @property
    def leading_file(self) -> str:
        """The file of the cluster or the balancer. The errors may be in other files, which it names."""
        return next(iter(self.read.files), self.faults[0].file) if self.read is not None else self.faults[0].file

    @property
    def may_pass(self) -> bool:
        """Whether the same files may be usable in a moment."""
        return bool(self.faults) and all(problem.may_pass for problem in self.faults)

    def __reduce__(self) -> tuple[type[ConfigError], tuple[tuple[ConfigFault, ...], Any, Any]]:
        """Pickle the errors, not their text."""
        return type(self), (self.faults, self.spec, self.read)


class NotRunningError(QuaestorError):
    """The named cluster does not run here, or does not answer."""


class ConflictError(QuaestorError):
    """A request conflicts with the current state: the cluster runs already, or a port is taken."""


class SpawnError(QuaestorError):
    """The process of a member could not be started; the message names the executable and the reason."""


class OperationError(QuaestorError):
    """An operation has failed."""


class ActorClassError(QuaestorError):
    """A user's class cannot be an actor; the message names the class and the reason."""


class ActorModuleMissingError(ActorClassError):
    """The module of an actor's class is missing. It may be on a disk that is mounted later."""


class MessageError(QuaestorError):
    """A message cannot be sent or read: it cannot be pickled, it is too large, or the receiver lacks its class."""


class AskError(QuaestorError):
    """A user's actor was not found, or did not answer. The subclasses name the cause."""

    def __init__(self, name: str, reason: str) -> None:
        """Take the name of the actor, as the caller gave it, and the reason."""
        super().__init__(f"{name}: {reason}")
        self.name = name
        self.reason = reason

    def __reduce__(self) -> tuple[type[AskError], tuple[str, str]]:
        """Pickle the fields, not the text."""
        return type(self), (self.name, self.reason)


class NoSuchActorError(AskError):
    """No actor, or no host, has this name."""


class HostLostError(AskError):
    """The actor's host is lost. The actor may or may not have handled a message that was on its way."""


class NoAnswerError(AskError):
    """No answer came in time. The actor may or may not have handled the message."""


class ActorFailedError(AskError):
    """The actor crashed on the message, could not read it, or has given up."""
