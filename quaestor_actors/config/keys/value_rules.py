"""The rules for single values, as types for the keys of both files.

A broken rule gives the expected value; `quaestor_actors.config.keys.messages` adds the value in the file.
"""

from __future__ import annotations

import ipaddress
import os
import re
import resource
import shlex
import signal
import time
import zoneinfo
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC
from difflib import get_close_matches
from enum import StrEnum
from functools import cache
from typing import Annotated, Final

from cronsim import CronSimError
from pydantic import AfterValidator, BeforeValidator, Field, PlainValidator
from pydantic_core import PydanticCustomError

from quaestor_actors.config.keys.placeholders import misspelt_placeholder
from quaestor_actors.config.yaml.values import number_in, shown, truth_in
from quaestor_actors.core.changes.scaling import MOST_MEMBERS
from quaestor_actors.core.job.schedule import FIELDS, next_time
from quaestor_actors.core.spec import UNLIMITED, Condition

LIMITS: Final = tuple(name.removeprefix("RLIMIT_").lower() for name in dir(resource) if name.startswith("RLIMIT_"))
"""The names of this platform's resource limits."""

MANUAL: Final = "manual"
"""The schedule of a job that runs only when an operator asks."""
_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
"""As in crontab(5)."""

# The longest wait for every timer of the platform: poll() counts milliseconds in 32 bits.
_MAX_SECONDS = 2_000_000
_MAX_HOURS = 1_000_000
# A worker accepts watches from as many balancer processes.
MAX_FRONTENDS = 64
_MAX_PROCESSES = MOST_MEMBERS
_MAX_RETRIES = 1_000_000_000
_MAX_RESTARTS = 100_000
# After 64 pauses the product still fits into a float.
_MAX_FACTOR = 1000
_MAX_CHECKS = 1_000_000
_MAX_MEGABYTES = 1_000_000_000
# The kernel's least quota is 1 ms, and its period is 100 ms.
_MIN_PROCESSORS = 0.01
_MAX_PROCESSORS = 10_000
_MAX_FILES = 1000
_MAX_CAPACITY = 1_000_000
# gRPC makes five attempts at most.
_MAX_XDS_RETRIES = 4
_MAX_LIMIT = 2**63 - 1
_MAX_UMASK = 0o777
_MAX_DOMAIN = 100
"""A name in DNS has 253 characters at most, and those of scope and service come before the domain."""
_LABEL = r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?"
# With less, a machine would lose its leases in a short pause. With more, clients would get dead hosts for too long.
_MIN_LEASE_SECONDS = 2
_MAX_LEASE_SECONDS = 3600
_BROADCAST = ipaddress.IPv4Address("255.255.255.255")
_ENDPOINT = r"(?:(?P<name>[^\[\]/:\s]+)|\[(?P<ip6>[0-9A-Fa-f:.]+)\]):(?P<port>\d{1,5})"


def _rule_error(sentence: str) -> PydanticCustomError:
    # The sentence is a field, because braces in a template would be fields.
    return PydanticCustomError("rule", "{sentence}", {"sentence": sentence})


def _expected_error(what: str) -> PydanticCustomError:
    """Return the error for a value whose message only needs the expected value."""
    return PydanticCustomError("expected", "{what}", {"what": what})


def one_of(words: tuple[str, ...]) -> str:
    """Return the words as a sentence lists them, e.g. `a, b or c`."""
    return " or ".join(part for part in (", ".join(words[:-1]), words[-1]) if part)


def name_problem(text: str) -> str:
    """Return the fault in the name of an agent or a cluster; empty: it is valid. Names become file names."""
    if text.isprintable() and text == text.strip() and re.fullmatch(r"[^./-][^/]{0,59}", text):
        return ""
    rule = "1 to 60 printable characters without `/`, not starting with `.` or `-`"
    return f"expected {rule}, found text '{shown(text)}'"


def _name(text: str) -> str:
    if problem := name_problem(text):
        raise _rule_error(problem)
    return text


def _as_number(value: object) -> object:
    return number_in(value) if isinstance(value, str) else value


def _as_whole_number(value: object) -> object:
    number = _as_number(value)
    return int(number) if isinstance(number, float) and number.is_integer() else number


def _as_truth(value: object) -> object:
    return truth_in(value) if isinstance(value, str) else value


def _as_section(value: object) -> object:
    """Return the mapping that `true` or `false` stands for."""
    truth = _as_truth(value)
    if isinstance(truth, bool):
        return {} if truth else None
    if value is not None and not isinstance(value, dict):
        raise PydanticCustomError("expected", "{what}", {"what": "true, false or a mapping"})
    return value


def _port(number: int) -> int:
    if not 1 <= number <= 65535:  # noqa: PLR2004 - the bounds of TCP ports
        raise _rule_error(f"expected a port from 1 to 65535, found {shown(str(number))}")
    return number


def _host_name(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s/\\]", text):
        raise _rule_error(f"expected a host name without spaces or slashes, found text '{shown(text)}'")
    if re.fullmatch(r"[^:]+:\d*", text):
        raise _rule_error(f"expected a host name without a port, found text '{shown(text)}'; the port has its own key")
    return text


def _domain(text: str) -> str:
    labels = text.removesuffix(".").lower()
    if len(labels) > _MAX_DOMAIN or not re.fullmatch(rf"{_LABEL}(?:\.{_LABEL})*", labels, re.ASCII):
        raise _rule_error(f"expected a domain such as quaestor or services.internal, found text '{shown(text)}'")
    return labels


def _host_label(text: str) -> str:
    return _name_of("a host", text)


def _actor_name(text: str) -> str:
    return _name_of("an actor", text)


def _receiver_name(text: str) -> str:
    return _name_of("a receiver", text)


def _name_of(what: str, text: str) -> str:
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        rule = "a letter and then letters, digits, `.`, `-` or `_`, 60 at most"
        raise _rule_error(f"expected the name of {what}, {rule}, found text '{shown(text)}'")
    return text


def _capability(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        rule = "letters, digits, `.`, `-` or `_`, 60 at most"
        raise _rule_error(f"expected a capability, {rule}, found text '{shown(text)}'")
    return text


def _class_name(text: str) -> str:
    name = r"[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)*"
    if not re.fullmatch(rf"{name}:{name}", text, re.ASCII):
        raise _expected_error("package.module:Class")
    return text


def _host_address(text: str) -> str:
    try:
        address = ipaddress.IPv4Address(text)
    except ValueError:
        raise _expected_error("an IPv4 address such as 10.0.0.7") from None
    if address.is_unspecified or address.is_multicast or address == _BROADCAST:
        raise _rule_error(f"{text} is not the address of a host; write the address by which other hosts reach it")
    return text


def _network(text: str) -> str:
    try:
        loose = ipaddress.IPv4Network(text, strict=False)
    except ValueError:
        raise _expected_error("a network such as 10.0.0.0/24") from None
    try:
        return str(ipaddress.IPv4Network(text))
    except ValueError:
        raise _rule_error(f"{shown(text)} is an address within a network; did you mean {loose}?") from None


def _endpoint(value: object) -> tuple[str, int]:
    rule = "host:port such as 10.0.0.7:2379 or [::1]:2379, without a scheme"
    if not isinstance(value, str) or (parts := re.fullmatch(_ENDPOINT, value, re.ASCII)) is None:
        raise _expected_error(rule)
    return _host_name(parts["name"] or parts["ip6"]), _port(int(parts["port"]))


def _user_name(text: str) -> str:
    if not text or not text.isprintable():
        raise _rule_error(f"expected the name of a user, found text '{shown(text)}'")
    return text


def _file_name(text: str) -> str:
    if not text.strip():
        raise _rule_error("expected the path of a file, found empty text")
    if re.match(r"[A-Za-z]:[\\/]|\\\\", text):
        raise _rule_error("a Windows path; write the path on this machine")
    if re.match(r"~[\w.-]*/|~$", text):
        home = os.path.expanduser(text)  # noqa: PTH111 - Path's raises for an unknown user
        raise _rule_error(f"~ only means the home directory in a shell; write {shown(home)}")
    return text


def _arguments(text: str) -> str:
    try:
        shlex.split(text)
    except ValueError:
        raise _rule_error(
            "a quote is not closed, or a backslash ends the line; quote the arguments as in a shell"
        ) from None
    if found := misspelt_placeholder(text):
        raise _rule_error(f"unknown placeholder {shown(found[0])} (did you mean {found[1]}?)")
    return text


def _schedule(text: str) -> str:
    fields = text.split()
    word = " ".join(fields).lower()
    if word == MANUAL or word in _NICKNAMES:
        return _NICKNAMES.get(word, word)
    if word == "@reboot":
        raise _rule_error(
            "@reboot is no time; an agent without schedule and with restart: temporary runs at each start"
        )
    if len(fields) not in {FIELDS, FIELDS + 1}:
        raise _expected_error('minute, hour, day, month and weekday as in "*/5 * * * *", @daily or manual')
    try:
        first = next_time(" ".join(fields), time.time(), UTC)
    except CronSimError as error:
        field = str(error).removeprefix("Bad ").replace("-", " ")
        raise _rule_error(f"the {field} of '{shown(text)}' is not valid; crontab(5) lists the values") from None
    except (ValueError, TypeError):
        # cronsim stumbles over endless numbers, and over steps of `#` and `L`.
        raise _rule_error(f"'{shown(text)}' is no cron expression; crontab(5) lists the values") from None
    if first is None:
        raise _rule_error(f"'{shown(text)}' names a day that never comes; correct the day or the month")
    return " ".join(fields)


@cache
def _time_zones() -> dict[str, str]:
    """Return the zones of this machine by their names in small letters. To find them opens hundreds of files."""
    return {name.lower(): name for name in zoneinfo.available_timezones()}


def _time_zone(text: str) -> str:
    with suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        return zoneinfo.ZoneInfo(text).key
    known = _time_zones()
    if text.lower() in known:
        return known[text.lower()]
    if not known:
        raise _rule_error("this machine knows no time zones; install its package tzdata")
    close = get_close_matches(text.lower()[:100], known, n=1)
    hint = f" (did you mean {known[close[0]]}?)" if close else ""
    raise _rule_error(f"expected a time zone such as UTC or Europe/Berlin, found text '{shown(text)}'{hint}")


def _shutdown_action(text: str) -> str:
    if text.lower() not in {"none", "kill"}:
        raise _rule_error(f"expected None or Kill, found text '{shown(text)}'")
    return text.lower()


def _service_name(text: str) -> str:
    if not text:
        raise _rule_error("an empty name; leave out serviceNames to check the whole server")
    if not text.isprintable() or re.search(r"[\s/]", text):
        raise _rule_error(f"expected a service name without spaces or slashes, found text '{shown(text)}'")
    return text


def _scoped_service_name(text: str) -> str:
    # Only a service with a slash in its own name has an empty scope before it.
    if not text.isprintable() or text.startswith("xds:") or not re.fullmatch(r"[^\s/]+|(?:[^/]+|/[^/]+)/\S+", text):
        raise _expected_error("a service such as Greeter, or prod/Greeter in the scope prod")
    return text


def _metadata_key(text: str) -> str:
    if not re.fullmatch(r"[\w.-]+", text, re.ASCII):
        raise _expected_error("a metadata key of letters, digits, `.`, `-` or `_`")
    key = text.lower()
    if key.endswith("-bin"):
        raise _rule_error("a key that ends with -bin has binary values, which xDS clients do not hash; use another one")
    if key.startswith("grpc-"):
        raise _rule_error("gRPC reserves the keys that begin with grpc-; use another one")
    return key


def _variable_name(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s=]", text):
        raise _rule_error(f"'{shown(text)}' cannot name an environment variable")
    return text


def _command(text: str) -> str:
    if not text.strip():
        raise _rule_error("expected a command, found empty text")
    return _arguments(text)


def _url_path(text: str) -> str:
    if not re.fullmatch(r"/[!-~]*", text):
        rule = "a path that starts with / and has no spaces; other characters are written like %C3%A4"
        raise _rule_error(f"expected {rule}, found text '{shown(text)}'")
    return text


def _web_address(text: str) -> str:
    # The whole address may be a secret, so no message shows it.
    if not re.fullmatch(r"https?://[!-~]+|\{secret:[\w.-]+\}[!-~]*", text, re.ASCII | re.IGNORECASE):
        raise _rule_error("expected an address that begins with https:// or http://, or {secret:NAME}, without spaces")
    return text


def _header_name(text: str) -> str:
    if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", text, re.ASCII):
        raise _rule_error(f"'{shown(text)}' cannot name an HTTP header")
    return text


def _header_value(text: str) -> str:
    if not re.fullmatch(r"[ -~]*", text):
        raise _rule_error("expected printable ASCII characters, as HTTP allows no others in a header")
    return text


def _mail_address(text: str) -> str:
    if not re.fullmatch(r"[^\s<>@,;:\"()\\]+@[^\s<>@,;:\"()\\]+", text) or not text.isprintable():
        raise _rule_error(f"expected an address such as ops@example.org, without a name, found text '{shown(text)}'")
    return text


def _password(text: str) -> str:
    if not re.fullmatch(r"\{secret:[\w.-]+\}", text, re.ASCII):
        raise _rule_error("expected {secret:NAME}; write the password into secretsFile, after NAME and a space")
    return text


def _signal_name(text: str) -> str:
    members = signal.Signals.__members__
    by_number = {str(one.value): one.name for one in signal.Signals}
    upper = text.upper()
    name = by_number.get(text) or next((known for known in (upper, f"SIG{upper}") if known in members), None)
    if name is None:
        raise _rule_error(f"expected a signal such as SIGTERM, found text '{shown(text)}'")
    # Some signals have two names.
    name = members[name].name
    if name == "SIGSTOP":
        raise _rule_error("expected a signal that ends a process; SIGSTOP only pauses it")
    return name


def _processors(value: float) -> float:
    if 0 < value < _MIN_PROCESSORS:
        raise _expected_error(f"a number of CPUs not below {_MIN_PROCESSORS}, or 0 for no limit")
    return value


def _umask(value: object) -> int:
    if not isinstance(value, str):
        raise _expected_error("an octal number with its leading zero")
    if not re.fullmatch(r"(?:0[oO])?[0-7]{1,5}", value, re.ASCII) or int(value, 8) > _MAX_UMASK:
        raise _expected_error("an octal number from 000 to 777")
    return int(value, 8)


def _limit_name(text: str) -> str:
    if text.lower() in LIMITS:
        return text.lower()
    close = get_close_matches(text.lower()[:100], LIMITS, n=1)
    hint = f"did you mean {close[0]}?" if close else f"known are {', '.join(LIMITS)}"
    raise _rule_error(f"unknown limit ({hint})")


def _limit(value: object) -> int:
    if isinstance(value, str) and value.lower() == "unlimited":
        return UNLIMITED
    value = _as_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= _MAX_LIMIT:
        raise _expected_error("a whole number not below 0, or unlimited")
    return value


def _frontend_count(value: object) -> int:
    if isinstance(value, str) and value.lower() == "auto":
        return min(len(os.sched_getaffinity(0)), MAX_FRONTENDS)
    value = _as_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= MAX_FRONTENDS:
        raise _expected_error(f"a whole number from 1 to {MAX_FRONTENDS}, or auto")
    return value


def _conditions(value: object) -> object:
    """Turn a list of agents into the equivalent mapping."""
    if not isinstance(value, tuple):
        return value
    if not all(isinstance(item, str) for item in value):
        raise _rule_error("a list holds only agent types; write conditions in a mapping, {KeyValueStore: started}")
    return dict.fromkeys(value, "serving")


def _word_of(kind: type[StrEnum]) -> Callable[[object], StrEnum]:
    words = tuple(member.value for member in kind)

    def word(value: object) -> StrEnum:
        if not isinstance(value, str) or value.lower() not in words:
            raise _expected_error(one_of(words))
        return kind(value.lower())

    return word


def word_of(kind: type[StrEnum]) -> PlainValidator:
    """Return the rule for one of an enumeration's words, in any case."""
    return PlainValidator(_word_of(kind))


# Quotes around a value do not matter, because the key determines its type.
_NUMBER = BeforeValidator(_as_number)
_WHOLE_NUMBER = BeforeValidator(_as_whole_number)

Switch = Annotated[dict[str, object] | None, BeforeValidator(_as_section)]
Truth = Annotated[bool, BeforeValidator(_as_truth)]
Seconds = Annotated[float, Field(ge=0, le=_MAX_SECONDS, allow_inf_nan=False), _NUMBER]
Period = Annotated[float, Field(gt=0, le=_MAX_SECONDS, allow_inf_nan=False), _NUMBER]
LeaseSeconds = Annotated[float, Field(ge=_MIN_LEASE_SECONDS, le=_MAX_LEASE_SECONDS, allow_inf_nan=False), _NUMBER]
Hours = Annotated[float, Field(ge=0, le=_MAX_HOURS, allow_inf_nan=False), _NUMBER]
Factor = Annotated[float, Field(ge=1, le=_MAX_FACTOR, allow_inf_nan=False), _NUMBER]
Part = Annotated[float, Field(ge=0, le=1, allow_inf_nan=False), _NUMBER]
Megabytes = Annotated[int, Field(ge=0, le=_MAX_MEGABYTES), _WHOLE_NUMBER]
Processors = Annotated[
    float, Field(ge=0, le=_MAX_PROCESSORS, allow_inf_nan=False), AfterValidator(_processors), _NUMBER
]
FileCount = Annotated[int, Field(ge=0, le=_MAX_FILES), _WHOLE_NUMBER]
ProcessCount = Annotated[int, Field(ge=0, le=_MAX_PROCESSES), _WHOLE_NUMBER]
FrontendCount = Annotated[int, PlainValidator(_frontend_count)]
SomeProcesses = Annotated[int, Field(ge=1, le=_MAX_PROCESSES), _WHOLE_NUMBER]
Retries = Annotated[int, Field(ge=0, le=_MAX_RETRIES), _WHOLE_NUMBER]
Restarts = Annotated[int, Field(ge=0, le=_MAX_RESTARTS), _WHOLE_NUMBER]
Checks = Annotated[int, Field(ge=1, le=_MAX_CHECKS), _WHOLE_NUMBER]
Capacity = Annotated[int, Field(ge=1, le=_MAX_CAPACITY), _WHOLE_NUMBER]
XdsRetries = Annotated[int, Field(ge=0, le=_MAX_XDS_RETRIES), _WHOLE_NUMBER]
Port = Annotated[int, AfterValidator(_port), _WHOLE_NUMBER]
HostName = Annotated[str, AfterValidator(_host_name)]
Domain = Annotated[str, AfterValidator(_domain)]
HostLabel = Annotated[str, AfterValidator(_host_label)]
ActorName = Annotated[str, AfterValidator(_actor_name)]
Capability = Annotated[str, AfterValidator(_capability)]
ReceiverName = Annotated[str, AfterValidator(_receiver_name)]
ClassName = Annotated[str, AfterValidator(_class_name)]
"""The rule checks the form of the name. Whether the class exists is checked later."""
HostAddress = Annotated[str, AfterValidator(_host_address)]
Network = Annotated[str, AfterValidator(_network)]
Endpoint = Annotated[tuple[str, int], PlainValidator(_endpoint)]
UserName = Annotated[str, AfterValidator(_user_name)]
FileName = Annotated[str, AfterValidator(_file_name)]
Name = Annotated[str, AfterValidator(_name)]
Arguments = Annotated[str, AfterValidator(_arguments)]
Command = Annotated[str, AfterValidator(_command)]
Schedule = Annotated[str, AfterValidator(_schedule)]
TimeZone = Annotated[str, AfterValidator(_time_zone)]
UrlPath = Annotated[str, AfterValidator(_url_path)]
WebAddress = Annotated[str, AfterValidator(_web_address)]
HeaderName = Annotated[str, AfterValidator(_header_name)]
HeaderValue = Annotated[str, AfterValidator(_header_value)]
MailAddress = Annotated[str, AfterValidator(_mail_address)]
Password = Annotated[str, AfterValidator(_password)]
ServiceName = Annotated[str, AfterValidator(_service_name)]
ScopedServiceName = Annotated[str, AfterValidator(_scoped_service_name)]
MetadataKey = Annotated[str, AfterValidator(_metadata_key)]
VariableName = Annotated[str, AfterValidator(_variable_name)]
SignalName = Annotated[str, AfterValidator(_signal_name)]
Umask = Annotated[int, PlainValidator(_umask)]
LimitName = Annotated[str, AfterValidator(_limit_name)]
Limit = Annotated[int, PlainValidator(_limit)]
ShutdownWord = Annotated[str, AfterValidator(_shutdown_action)]
ConditionWord = Annotated[Condition, word_of(Condition)]
Conditions = Annotated[dict[str, ConditionWord], BeforeValidator(_conditions)]
