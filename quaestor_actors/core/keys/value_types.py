"""Defines the types of configuration values, with the annotations by which they are validated.

A number is annotated with its `NumberBounds`. A type that is annotated with a text, such as "port", is checked by the
rule of that name in `quaestor_actors.config.keys.value_rules`.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final, NamedTuple

from quaestor_actors.core.spec import MAX_MEMBERS, Condition


class NumberBounds(NamedTuple):
    minimum: int
    maximum: int
    excludes_minimum: bool = False
    allows_never: bool = False
    """Whether the number is a limit of failures, which the word `never` lifts."""


class EnvFileFormat(StrEnum):
    """The rules by which a file of variables is read."""

    DOTENV = "dotenv"
    SYSTEMD = "systemd"
    COMPOSE = "compose"
    RAW = "raw"


class EnvFileItem(NamedTuple):
    path: str
    format: EnvFileFormat | None = None


# The longest wait for every timer of the platform: poll() counts milliseconds in 32 bits.
_MAX_SECONDS: Final = 2_000_000

Seconds = Annotated[float, NumberBounds(0, _MAX_SECONDS)]
PositiveSeconds = Annotated[float, NumberBounds(0, _MAX_SECONDS, excludes_minimum=True)]
# With less, a machine would lose its leases in a short pause. With more, clients would get dead hosts for too long.
LeaseSeconds = Annotated[float, NumberBounds(2, 3600)]
Hours = Annotated[float, NumberBounds(0, 1_000_000)]
# After 64 delays the product still fits into a float.
BackoffFactor = Annotated[float, NumberBounds(1, 1000)]
ZeroToOneFraction = Annotated[float, NumberBounds(0, 1)]
Megabytes = Annotated[int, NumberBounds(0, 1_000_000_000)]
CpuCount = Annotated[float, NumberBounds(0, 10_000), "CPU count"]
FileCount = Annotated[int, NumberBounds(0, 1000)]
ProcessCount = Annotated[int, NumberBounds(0, MAX_MEMBERS)]
PositiveProcessCount = Annotated[int, NumberBounds(1, MAX_MEMBERS)]
RetryCount = Annotated[int, NumberBounds(0, 1_000_000_000, allows_never=True)]
RestartCount = Annotated[int, NumberBounds(0, 100_000)]
ExitCode = Annotated[int, NumberBounds(0, 255)]
CheckCount = Annotated[int, NumberBounds(1, 1_000_000, allows_never=True)]
Capacity = Annotated[int, NumberBounds(1, 1_000_000)]
CallCount = Annotated[int, NumberBounds(1, 100_000)]
# gRPC makes five attempts at most.
XdsRetries = Annotated[int, NumberBounds(0, 4)]

FrontendCount = Annotated[int, "frontend count"]
Port = Annotated[int, "port"]
RlimitValue = Annotated[int, "rlimit value"]
Umask = Annotated[int, "umask"]

ActorName = Annotated[str, "actor name"]
Arguments = Annotated[str, "arguments"]
Capability = Annotated[str, "capability"]
ClassName = Annotated[str, "class name"]
"""Only its form is validated; whether the class exists is checked later."""
CommandText = Annotated[str, "command"]
DnsDomain = Annotated[str, "domain"]
FileName = Annotated[str, "file name"]
FreePath = Annotated[str, "free path"]
HeaderName = Annotated[str, "header name"]
HeaderValue = Annotated[str, "header value"]
HostAddress = Annotated[str, "host address"]
HostLabel = Annotated[str, "host label"]
HostName = Annotated[str, "host name"]
MailAddress = Annotated[str, "mail address"]
MetadataKey = Annotated[str, "metadata key"]
ModelName = Annotated[str, "model name"]
Name = Annotated[str, "name"]
Network = Annotated[str, "network"]
PageAddress = Annotated[str, "page address"]
Password = Annotated[str, "password"]
PathPrefix = Annotated[str, "path prefix"]
PortRange = Annotated[str, "port range"]
ProbePath = Annotated[str, "probe path"]
RankingName = Annotated[str, "ranking name"]
"""Only its form is validated; whether the ranking exists is checked later."""
ReceiverName = Annotated[str, "receiver name"]
RlimitName = Annotated[str, "rlimit name"]
Schedule = Annotated[str, "schedule"]
ScopedServiceName = Annotated[str, "scoped service name"]
ServiceName = Annotated[str, "service name"]
ShutdownActionName = Annotated[str, "shutdown action"]
SignalName = Annotated[str, "signal name"]
TimeZone = Annotated[str, "time zone"]
UserName = Annotated[str, "user name"]
VariableName = Annotated[str, "variable name"]
WebAddress = Annotated[str, "web address"]

DependencyConditions = Annotated[Mapping[str, Condition], "conditions"]
Endpoint = Annotated[tuple[str, int], "endpoint"]
EnvFile = Annotated[EnvFileItem, "env file"]
Subsection = Mapping[str, object]
"""Its keys are validated in a later pass, against the `section` of its key."""
SubsectionOrBoolean = Annotated[Subsection | None, "subsection or boolean"]
"""`true` stands for an empty section, and `false` for none."""
