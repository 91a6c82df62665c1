"""The exception classes for all errors that this project raises on purpose.

An error has its facts as fields, and builds its message from them. The command line maps each class to an exit code, in
`quaestor_actors.operations.exit_codes`.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Any


class QuaestorError(Exception):
    """The base class of all errors that a caller may want to handle."""


class ConfigFaultKind(StrEnum):
    """The errors in a configuration that a command handles in a way of its own."""

    OTHER = "other"
    NO_FILE = "no_file"
    """No directory has the file under its right name."""
    NO_HOSTS = "no_hosts"
    """A host was chosen, and the configuration lists none."""
    SEVERAL_OWN_HOSTS = "several_own_hosts"
    """Several of the listed hosts are this machine, and none was chosen."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class ConfigFault:
    """One error in a configuration file, with its place and, if known, the remedy."""

    file: str
    line: int
    """The line number from 1, or 0 if the error concerns the file as a whole."""
    column: int
    """The column number from 1, or 0 if the error concerns the file as a whole."""
    path: str
    """The place in the document, such as `agents[1].ports[0]`, or "" for the document itself."""
    message: str
    may_pass: bool = False
    """Whether the error may be temporary, because a missing prerequisite may appear soon.

    The file itself may be correct.
    """
    is_lack: bool = False
    """Whether the error says that this machine is missing something that a part of the cluster needs.

    When the cluster starts, such an error is only a warning.
    """
    kind: ConfigFaultKind = ConfigFaultKind.OTHER

    def __str__(self) -> str:
        """Format the error as `file:line:column: path: message`, to which editors can jump."""
        place = self.file if self.line == 0 else f"{self.file}:{self.line}:{self.column}"
        return ": ".join(part for part in (place, self.path, self.message) if part)


class ConfigError(QuaestorError):
    """The configuration cannot be used. `faults` has all of its errors, in file order."""

    def __init__(self, faults: tuple[ConfigFault, ...], spec: Any = None, configuration: Any = None) -> None:
        """Store all errors of a configuration, so that one run can show them all.

        Args:
            faults: at least one error.
            spec: the `ClusterSpec` of the files. It is kept only if this machine lacks something, and the files are
                correct.
            configuration: the content of the files, as `LoadedClusterConfig` has it, as far as it was read. The
                attribute `configuration` keeps it with `spec`; the attribute `read` keeps it whatever the errors are.
        """
        super().__init__("\n".join(str(problem) for problem in faults))
        self.faults = faults
        is_usable = all(problem.is_lack for problem in faults)
        self.spec = spec if is_usable else None
        self.configuration: Any = configuration if is_usable else None
        self.read: Any = configuration
        self.cluster: str = "" if spec is None else spec.name

    @property
    def leading_file(self) -> str:
        """The path of the main configuration file of the cluster or the balancer.

        The errors may be in other files that it names.
        """
        return next(iter(self.read.files), self.faults[0].file) if self.read is not None else self.faults[0].file

    def has_fault(self, kind: ConfigFaultKind) -> bool:
        """Return whether one of the errors is of this kind."""
        return any(problem.kind is kind for problem in self.faults)

    @property
    def may_pass(self) -> bool:
        """Whether all errors may be temporary, so that loading the unchanged files again may succeed."""
        return bool(self.faults) and all(problem.may_pass for problem in self.faults)

    def __reduce__(self) -> tuple[type[ConfigError], tuple[tuple[ConfigFault, ...], Any, Any]]:
        """Pickle the exception by its constructor arguments instead of its text."""
        return type(self), (self.faults, self.spec, self.read)


class ConfigNotFoundError(ConfigError):
    """The searched directories have no configuration file, not even under a misspelt name."""


class NotRunningError(QuaestorError):
    """The named cluster does not run here, or does not answer."""


class ConflictError(QuaestorError):
    """A request conflicts with the current state, for example because a port is taken.

    Another example is a cluster that runs already.
    """


class SpawnError(QuaestorError):
    """The process of a member could not be started. The message names the executable and the reason."""


class OperationError(QuaestorError):
    """The general error for an operation that has failed at run time. The message says why."""


class ActorClassError(QuaestorError):
    """A user's class cannot be used as an actor. The message names the class and the reason."""


class ActorModuleMissingError(ActorClassError):
    """The module of an actor's class is missing. It may be on a disk that is mounted later."""


class MessageError(QuaestorError):
    """An actor's message cannot be sent or read.

    It cannot be pickled, it is too large, or the receiver does not have its class.
    """


class AskError(QuaestorError):
    """A user's actor was not found, or did not answer. The subclasses name the cause."""

    def __init__(self, name: str, reason: str) -> None:
        """Store the actor's name as the caller gave it, and the reason for the failure."""
        super().__init__(f"{name}: {reason}")
        self.name = name
        self.reason = reason

    def __reduce__(self) -> tuple[type[AskError], tuple[str, str]]:
        """Pickle the exception by its name and reason instead of its text."""
        return type(self), (self.name, self.reason)


class NoSuchActorError(AskError):
    """There is no actor, or no host, with the requested name."""


class HostLostError(AskError):
    """The actor's host is lost. The actor may or may not have handled a message that was on its way."""


class NoAnswerError(AskError):
    """The actor did not answer in time. It may or may not have handled the message."""


class ActorFailedError(AskError):
    """The actor crashed on the message, could not read it, or has given up."""
