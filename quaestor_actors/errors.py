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
    """One fault in a configuration file, with its place and, if known, the remedy."""

    file: str
    line: int
    """1-based; 0 when the fault concerns the file as a whole."""
    column: int
    """1-based; 0 when the fault concerns the file as a whole."""
    path: str
    """The place in the document, e.g. `agents[1].ports[0]`; empty for the document itself."""
    message: str
    may_pass: bool = False
    """The file may be correct: this machine lacks something that it may have in a moment."""
    is_lack: bool = False
    """This machine lacks something for a part of the cluster. At a start this is only a warning."""

    def __str__(self) -> str:
        """Return `file:line:column: path: message`. Editors can jump to such a place."""
        place = self.file if self.line == 0 else f"{self.file}:{self.line}:{self.column}"
        return ": ".join(part for part in (place, self.path, self.message) if part)


class ConfigError(QuaestorError):
    """The configuration cannot be used; `faults` has all of its faults, in file order."""

    def __init__(self, faults: tuple[ConfigFault, ...], spec: Any = None, configuration: Any = None) -> None:
        """Take all faults at once, so that one run shows them all.

        Args:
            faults: at least one fault.
            spec: the `ClusterSpec` of the files. It is kept only if this machine lacks something, and the files are
                correct.
            configuration: the content of the files, as `LoadedCluster` has it, as far as it was read. The attribute
                `configuration` keeps it with `spec`; the attribute `read` keeps it whatever the faults are.
        """
        super().__init__("\n".join(str(fault) for fault in faults))
        self.faults = faults
        is_usable = all(fault.is_lack for fault in faults)
        self.spec = spec if is_usable else None
        self.configuration: Any = configuration if is_usable else None
        self.read: Any = configuration

    @property
    def leading_file(self) -> str:
        """The file of the cluster or the balancer. The faults may be in other files, which it names."""
        return next(iter(self.read.files), self.faults[0].file) if self.read is not None else self.faults[0].file

    @property
    def may_pass(self) -> bool:
        """Whether the same files may be usable in a moment."""
        return bool(self.faults) and all(fault.may_pass for fault in self.faults)

    def __reduce__(self) -> tuple[type[ConfigError], tuple[tuple[ConfigFault, ...], Any, Any]]:
        """Cross process borders with the faults, not with their text."""
        return type(self), (self.faults, self.spec, self.read)


class NotRunningError(QuaestorError):
    """The named cluster does not run here, or does not answer."""


class ConflictError(QuaestorError):
    """A request conflicts with the present state: the cluster runs already, or a port is taken."""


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
        """Cross process borders with the fields, not with the text."""
        return type(self), (self.name, self.reason)


class NoSuchActorError(AskError):
    """No actor, or no host, has this name."""


class HostLostError(AskError):
    """The actor's host is lost. The actor may or may not have handled a message that was on its way."""


class NoAnswerError(AskError):
    """No answer came in time. The actor may or may not have handled the message."""


class ActorFailedError(AskError):
    """The actor crashed on the message, could not read it, or has given up."""
