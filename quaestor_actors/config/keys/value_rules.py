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

from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.config.yaml.values import format_safe_excerpt, parse_boolean, parse_number
from quaestor_actors.core.changes.scaling import MAX_MEMBERS
from quaestor_actors.core.job.schedule import CRON_FIELD_COUNT, find_next_time
from quaestor_actors.core.spec import UNLIMITED, Condition

RLIMIT_NAMES: Final = tuple(
    name.removeprefix("RLIMIT_").lower() for name in dir(resource) if name.startswith("RLIMIT_")
)
"""The names of this platform's resource limits."""

MANUAL_SCHEDULE: Final = "manual"
"""The schedule of a job that runs only when an operator asks."""
_CRON_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
"""The cron expression for each nickname, as in crontab(5)."""

# The longest wait for every timer of the platform: poll() counts milliseconds in 32 bits.
_MAX_SECONDS = 2_000_000
_MAX_HOURS = 1_000_000
# A worker accepts watches from as many balancer processes.
MAX_FRONTENDS = 64
_MAX_PROCESSES = MAX_MEMBERS
_MAX_RETRIES = 1_000_000_000
_MAX_RESTARTS = 100_000
# After 64 delays the product still fits into a float.
_MAX_BACKOFF_FACTOR = 1000
_MAX_CHECKS = 1_000_000
_MAX_MEGABYTES = 1_000_000_000
# The kernel's least quota is 1 ms, and its period is 100 ms.
_MIN_CPUS = 0.01
_MAX_CPUS = 10_000
_MAX_FILES = 1000
_MAX_CAPACITY = 1_000_000
# gRPC makes five attempts at most.
_MAX_XDS_RETRIES = 4
_MAX_RLIMIT = 2**63 - 1
_MAX_UMASK = 0o777
_MAX_DOMAIN_LENGTH = 100
"""The maximum length of the domain. A DNS name has 253 characters at most, including scope and service."""
_DNS_LABEL_PATTERN = r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?"
# With less, a machine would lose its leases in a short pause. With more, clients would get dead hosts for too long.
_MIN_LEASE_SECONDS = 2
_MAX_LEASE_SECONDS = 3600
_BROADCAST = ipaddress.IPv4Address("255.255.255.255")
_ENDPOINT_PATTERN = r"(?:(?P<name>[^\[\]/:\s]+)|\[(?P<ip6>[0-9A-Fa-f:.]+)\]):(?P<port>\d{1,5})"


def _build_rule_error(sentence: str) -> PydanticCustomError:
    # The sentence is a field, because braces in a template would be fields.
    return PydanticCustomError("rule", "{sentence}", {"sentence": sentence})


def _build_expected_error(what: str) -> PydanticCustomError:
    """Return the error for a value whose message only needs the expected value."""
    return PydanticCustomError("expected", "{what}", {"what": what})


def format_alternatives(words: tuple[str, ...]) -> str:
    """Join words as alternatives, e.g. `a, b or c`."""
    return " or ".join(part for part in (", ".join(words[:-1]), words[-1]) if part)


def find_name_error(text: str) -> str:
    """Return the error in the name of an agent or a cluster; empty if it is valid. Names become file names."""
    if text.isprintable() and text == text.strip() and re.fullmatch(r"[^./-][^/]{0,59}", text):
        return ""
    rule = "1 to 60 printable characters without `/`, not starting with `.` or `-`"
    return f"expected {rule}, found text '{format_safe_excerpt(text)}'"


def _validate_name(text: str) -> str:
    if problem := find_name_error(text):
        raise _build_rule_error(problem)
    return text


def _to_number(value: object) -> object:
    return parse_number(value) if isinstance(value, str) else value


def _to_whole_number(value: object) -> object:
    number = _to_number(value)
    return int(number) if isinstance(number, float) and number.is_integer() else number


def _to_boolean(value: object) -> object:
    return parse_boolean(value) if isinstance(value, str) else value


def _to_optional_mapping(value: object) -> object:
    """Return the mapping that `true` or `false` stands for."""
    truth = _to_boolean(value)
    if isinstance(truth, bool):
        return {} if truth else None
    if value is not None and not isinstance(value, dict):
        raise PydanticCustomError("expected", "{what}", {"what": "true, false or a mapping"})
    return value


def _validate_port(number: int) -> int:
    if not 1 <= number <= 65535:  # noqa: PLR2004 - the bounds of TCP ports
        raise _build_rule_error(f"expected a port from 1 to 65535, found {format_safe_excerpt(str(number))}")
    return number


def _validate_host_name(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s/\\]", text):
        raise _build_rule_error(
            f"expected a host name without spaces or slashes, found text '{format_safe_excerpt(text)}'"
        )
    if re.fullmatch(r"[^:]+:\d*", text):
        raise _build_rule_error(
            f"expected a host name without a port, found text '{format_safe_excerpt(text)}'; the port has its own key"
        )
    return text


def _validate_domain(text: str) -> str:
    labels = text.removesuffix(".").lower()
    if len(labels) > _MAX_DOMAIN_LENGTH or not re.fullmatch(
        rf"{_DNS_LABEL_PATTERN}(?:\.{_DNS_LABEL_PATTERN})*", labels, re.ASCII
    ):
        raise _build_rule_error(
            f"expected a domain such as quaestor or services.internal, found text '{format_safe_excerpt(text)}'"
        )
    return labels


def _validate_host_label(text: str) -> str:
    return _validate_label("a host", text)


def _validate_actor_name(text: str) -> str:
    return _validate_label("an actor", text)


def _validate_receiver_name(text: str) -> str:
    return _validate_label("a receiver", text)


def _validate_label(what: str, text: str) -> str:
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        rule = "a letter and then letters, digits, `.`, `-` or `_`, 60 at most"
        raise _build_rule_error(f"expected the name of {what}, {rule}, found text '{format_safe_excerpt(text)}'")
    return text


def _validate_capability(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        rule = "letters, digits, `.`, `-` or `_`, 60 at most"
        raise _build_rule_error(f"expected a capability, {rule}, found text '{format_safe_excerpt(text)}'")
    return text


def _validate_class_name(text: str) -> str:
    name = r"[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)*"
    if not re.fullmatch(rf"{name}:{name}", text, re.ASCII):
        raise _build_expected_error("package.module:Class")
    return text


def _validate_host_address(text: str) -> str:
    try:
        address = ipaddress.IPv4Address(text)
    except ValueError:
        raise _build_expected_error("an IPv4 address such as 10.0.0.7") from None
    if address.is_unspecified or address.is_multicast or address == _BROADCAST:
        raise _build_rule_error(f"{text} is not the address of a host; write the address by which other hosts reach it")
    return text


def _validate_network(text: str) -> str:
    try:
        loose = ipaddress.IPv4Network(text, strict=False)
    except ValueError:
        raise _build_expected_error("a network such as 10.0.0.0/24") from None
    try:
        return str(ipaddress.IPv4Network(text))
    except ValueError:
        raise _build_rule_error(
            f"{format_safe_excerpt(text)} is an address within a network; did you mean {loose}?"
        ) from None


def _parse_endpoint(value: object) -> tuple[str, int]:
    rule = "host:port such as 10.0.0.7:2379 or [::1]:2379, without a scheme"
    if not isinstance(value, str) or (parts := re.fullmatch(_ENDPOINT_PATTERN, value, re.ASCII)) is None:
        raise _build_expected_error(rule)
    return _validate_host_name(parts["name"] or parts["ip6"]), _validate_port(int(parts["port"]))


def _validate_user_name(text: str) -> str:
    if not text or not text.isprintable():
        raise _build_rule_error(f"expected the name of a user, found text '{format_safe_excerpt(text)}'")
    return text


def _validate_file_name(text: str) -> str:
    if not text.strip():
        raise _build_rule_error("expected the path of a file, found empty text")
    if re.match(r"[A-Za-z]:[\\/]|\\\\", text):
        raise _build_rule_error("a Windows path; write the path on this machine")
    if re.match(r"~[\w.-]*/|~$", text):
        home = os.path.expanduser(text)  # noqa: PTH111 - Path's raises for an unknown user
        raise _build_rule_error(f"~ only means the home directory in a shell; write {format_safe_excerpt(home)}")
    return text


def _validate_arguments(text: str) -> str:
    try:
        shlex.split(text)
    except ValueError:
        raise _build_rule_error(
            "a quote is not closed, or a backslash ends the line; quote the arguments as in a shell"
        ) from None
    if found := find_misspelt_placeholder(text):
        raise _build_rule_error(f"unknown placeholder {format_safe_excerpt(found[0])} (did you mean {found[1]}?)")
    return text


def _validate_schedule(text: str) -> str:
    fields = text.split()
    word = " ".join(fields).lower()
    if word == MANUAL_SCHEDULE or word in _CRON_NICKNAMES:
        return _CRON_NICKNAMES.get(word, word)
    if word == "@reboot":
        raise _build_rule_error(
            "@reboot is no time; an agent without schedule and with restart: temporary runs at each start"
        )
    if len(fields) not in {CRON_FIELD_COUNT, CRON_FIELD_COUNT + 1}:
        raise _build_expected_error('minute, hour, day, month and weekday as in "*/5 * * * *", @daily or manual')
    try:
        first = find_next_time(" ".join(fields), time.time(), UTC)
    except CronSimError as error:
        field = str(error).removeprefix("Bad ").replace("-", " ")
        raise _build_rule_error(
            f"the {field} of '{format_safe_excerpt(text)}' is not valid; crontab(5) lists the values"
        ) from None
    except (ValueError, TypeError):
        # cronsim stumbles over endless numbers, and over steps of `#` and `L`.
        raise _build_rule_error(
            f"'{format_safe_excerpt(text)}' is no cron expression; crontab(5) lists the values"
        ) from None
    if first is None:
        raise _build_rule_error(
            f"'{format_safe_excerpt(text)}' names a day that never comes; correct the day or the month"
        )
    return " ".join(fields)


@cache
def _list_time_zones() -> dict[str, str]:
    """Return this machine's time zones by their lower-case names. Finding them opens hundreds of files."""
    return {name.lower(): name for name in zoneinfo.available_timezones()}


def _validate_time_zone(text: str) -> str:
    with suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        return zoneinfo.ZoneInfo(text).key
    known = _list_time_zones()
    if text.lower() in known:
        return known[text.lower()]
    if not known:
        raise _build_rule_error("this machine knows no time zones; install its package tzdata")
    close = get_close_matches(text.lower()[:100], known, n=1)
    hint = f" (did you mean {known[close[0]]}?)" if close else ""
    raise _build_rule_error(
        f"expected a time zone such as UTC or Europe/Berlin, found text '{format_safe_excerpt(text)}'{hint}"
    )


def _validate_shutdown_action(text: str) -> str:
    if text.lower() not in {"none", "kill"}:
        raise _build_rule_error(f"expected None or Kill, found text '{format_safe_excerpt(text)}'")
    return text.lower()


def _validate_service_name(text: str) -> str:
    if not text:
        raise _build_rule_error("an empty name; leave out serviceNames to check the whole server")
    if not text.isprintable() or re.search(r"[\s/]", text):
        raise _build_rule_error(
            f"expected a service name without spaces or slashes, found text '{format_safe_excerpt(text)}'"
        )
    return text


def _validate_scoped_service_name(text: str) -> str:
    # Only a service with a slash in its own name has an empty scope before it.
    if not text.isprintable() or text.startswith("xds:") or not re.fullmatch(r"[^\s/]+|(?:[^/]+|/[^/]+)/\S+", text):
        raise _build_expected_error("a service such as Greeter, or prod/Greeter in the scope prod")
    return text


def _validate_metadata_key(text: str) -> str:
    if not re.fullmatch(r"[\w.-]+", text, re.ASCII):
        raise _build_expected_error("a metadata key of letters, digits, `.`, `-` or `_`")
    key = text.lower()
    if key.endswith("-bin"):
        raise _build_rule_error(
            "a key that ends with -bin has binary values, which xDS clients do not hash; use another one"
        )
    if key.startswith("grpc-"):
        raise _build_rule_error("gRPC reserves the keys that begin with grpc-; use another one")
    return key


def _validate_variable_name(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s=]", text):
        raise _build_rule_error(f"'{format_safe_excerpt(text)}' cannot name an environment variable")
    return text


def _validate_command(text: str) -> str:
    if not text.strip():
        raise _build_rule_error("expected a command, found empty text")
    return _validate_arguments(text)


def _validate_url_path(text: str) -> str:
    if not re.fullmatch(r"/[!-~]*", text):
        rule = "a path that starts with / and has no spaces; other characters are written like %C3%A4"
        raise _build_rule_error(f"expected {rule}, found text '{format_safe_excerpt(text)}'")
    return text


def _validate_web_address(text: str) -> str:
    # The whole address may be a secret, so no message shows it.
    if not re.fullmatch(r"https?://[!-~]+|\{secret:[\w.-]+\}[!-~]*", text, re.ASCII | re.IGNORECASE):
        raise _build_rule_error(
            "expected an address that begins with https:// or http://, or {secret:NAME}, without spaces"
        )
    return text


def _validate_header_name(text: str) -> str:
    if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", text, re.ASCII):
        raise _build_rule_error(f"'{format_safe_excerpt(text)}' cannot name an HTTP header")
    return text


def _validate_header_value(text: str) -> str:
    if not re.fullmatch(r"[ -~]*", text):
        raise _build_rule_error("expected printable ASCII characters, as HTTP allows no others in a header")
    return text


def _validate_mail_address(text: str) -> str:
    if not re.fullmatch(r"[^\s<>@,;:\"()\\]+@[^\s<>@,;:\"()\\]+", text) or not text.isprintable():
        raise _build_rule_error(
            f"expected an address such as ops@example.org, without a name, found text '{format_safe_excerpt(text)}'"
        )
    return text


def _validate_password_placeholder(text: str) -> str:
    if not re.fullmatch(r"\{secret:[\w.-]+\}", text, re.ASCII):
        raise _build_rule_error("expected {secret:NAME}; write the password into secretsFile, after NAME and a space")
    return text


def _validate_signal_name(text: str) -> str:
    members = signal.Signals.__members__
    by_number = {str(one.value): one.name for one in signal.Signals}
    upper = text.upper()
    name = by_number.get(text) or next((known for known in (upper, f"SIG{upper}") if known in members), None)
    if name is None:
        raise _build_rule_error(f"expected a signal such as SIGTERM, found text '{format_safe_excerpt(text)}'")
    # Some signals have two names.
    name = members[name].name
    if name == "SIGSTOP":
        raise _build_rule_error("expected a signal that ends a process; SIGSTOP only pauses it")
    return name


def _validate_cpu_count(value: float) -> float:
    if 0 < value < _MIN_CPUS:
        raise _build_expected_error(f"a number of CPUs not below {_MIN_CPUS}, or 0 for no limit")
    return value


def _parse_umask(value: object) -> int:
    if not isinstance(value, str):
        raise _build_expected_error("an octal number with its leading zero")
    if not re.fullmatch(r"(?:0[oO])?[0-7]{1,5}", value, re.ASCII) or int(value, 8) > _MAX_UMASK:
        raise _build_expected_error("an octal number from 000 to 777")
    return int(value, 8)


def _validate_rlimit_name(text: str) -> str:
    if text.lower() in RLIMIT_NAMES:
        return text.lower()
    close = get_close_matches(text.lower()[:100], RLIMIT_NAMES, n=1)
    hint = f"did you mean {close[0]}?" if close else f"known are {', '.join(RLIMIT_NAMES)}"
    raise _build_rule_error(f"unknown limit ({hint})")


def _parse_rlimit_value(value: object) -> int:
    if isinstance(value, str) and value.lower() == "unlimited":
        return UNLIMITED
    value = _to_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= _MAX_RLIMIT:
        raise _build_expected_error("a whole number not below 0, or unlimited")
    return value


def _parse_frontend_count(value: object) -> int:
    if isinstance(value, str) and value.lower() == "auto":
        return min(len(os.sched_getaffinity(0)), MAX_FRONTENDS)
    value = _to_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= MAX_FRONTENDS:
        raise _build_expected_error(f"a whole number from 1 to {MAX_FRONTENDS}, or auto")
    return value


def _to_condition_mapping(value: object) -> object:
    """Turn a list of agents into the equivalent mapping."""
    if not isinstance(value, tuple):
        return value
    if not all(isinstance(item, str) for item in value):
        raise _build_rule_error(
            "a list holds only agent types; write conditions in a mapping, {KeyValueStore: started}"
        )
    return dict.fromkeys(value, "serving")


def _build_enum_parser(kind: type[StrEnum]) -> Callable[[object], StrEnum]:
    words = tuple(member.value for member in kind)

    def parse_enum_value(value: object) -> StrEnum:
        if not isinstance(value, str) or value.lower() not in words:
            raise _build_expected_error(format_alternatives(words))
        return kind(value.lower())

    return parse_enum_value


def build_enum_validator(kind: type[StrEnum]) -> PlainValidator:
    """Return a validator that accepts the values of an enumeration, in any case."""
    return PlainValidator(_build_enum_parser(kind))


# Quotes around a value do not matter, because the key determines its type.
_NUMBER_COERCION = BeforeValidator(_to_number)
_WHOLE_NUMBER_COERCION = BeforeValidator(_to_whole_number)

BooleanOrMapping = Annotated[dict[str, object] | None, BeforeValidator(_to_optional_mapping)]
Boolean = Annotated[bool, BeforeValidator(_to_boolean)]
Seconds = Annotated[float, Field(ge=0, le=_MAX_SECONDS, allow_inf_nan=False), _NUMBER_COERCION]
PositiveSeconds = Annotated[float, Field(gt=0, le=_MAX_SECONDS, allow_inf_nan=False), _NUMBER_COERCION]
LeaseSeconds = Annotated[
    float, Field(ge=_MIN_LEASE_SECONDS, le=_MAX_LEASE_SECONDS, allow_inf_nan=False), _NUMBER_COERCION
]
Hours = Annotated[float, Field(ge=0, le=_MAX_HOURS, allow_inf_nan=False), _NUMBER_COERCION]
BackoffFactor = Annotated[float, Field(ge=1, le=_MAX_BACKOFF_FACTOR, allow_inf_nan=False), _NUMBER_COERCION]
Fraction = Annotated[float, Field(ge=0, le=1, allow_inf_nan=False), _NUMBER_COERCION]
Megabytes = Annotated[int, Field(ge=0, le=_MAX_MEGABYTES), _WHOLE_NUMBER_COERCION]
CpuCount = Annotated[
    float, Field(ge=0, le=_MAX_CPUS, allow_inf_nan=False), AfterValidator(_validate_cpu_count), _NUMBER_COERCION
]
FileCount = Annotated[int, Field(ge=0, le=_MAX_FILES), _WHOLE_NUMBER_COERCION]
ProcessCount = Annotated[int, Field(ge=0, le=_MAX_PROCESSES), _WHOLE_NUMBER_COERCION]
FrontendCount = Annotated[int, PlainValidator(_parse_frontend_count)]
PositiveProcessCount = Annotated[int, Field(ge=1, le=_MAX_PROCESSES), _WHOLE_NUMBER_COERCION]
RetryCount = Annotated[int, Field(ge=0, le=_MAX_RETRIES), _WHOLE_NUMBER_COERCION]
RestartCount = Annotated[int, Field(ge=0, le=_MAX_RESTARTS), _WHOLE_NUMBER_COERCION]
CheckCount = Annotated[int, Field(ge=1, le=_MAX_CHECKS), _WHOLE_NUMBER_COERCION]
Capacity = Annotated[int, Field(ge=1, le=_MAX_CAPACITY), _WHOLE_NUMBER_COERCION]
XdsRetries = Annotated[int, Field(ge=0, le=_MAX_XDS_RETRIES), _WHOLE_NUMBER_COERCION]
Port = Annotated[int, AfterValidator(_validate_port), _WHOLE_NUMBER_COERCION]
HostName = Annotated[str, AfterValidator(_validate_host_name)]
Domain = Annotated[str, AfterValidator(_validate_domain)]
HostLabel = Annotated[str, AfterValidator(_validate_host_label)]
ActorName = Annotated[str, AfterValidator(_validate_actor_name)]
Capability = Annotated[str, AfterValidator(_validate_capability)]
ReceiverName = Annotated[str, AfterValidator(_validate_receiver_name)]
ClassName = Annotated[str, AfterValidator(_validate_class_name)]
"""The name of a class. Only its form is validated here; whether the class exists is checked later."""
HostAddress = Annotated[str, AfterValidator(_validate_host_address)]
Network = Annotated[str, AfterValidator(_validate_network)]
Endpoint = Annotated[tuple[str, int], PlainValidator(_parse_endpoint)]
UserName = Annotated[str, AfterValidator(_validate_user_name)]
FileName = Annotated[str, AfterValidator(_validate_file_name)]
Name = Annotated[str, AfterValidator(_validate_name)]
Arguments = Annotated[str, AfterValidator(_validate_arguments)]
Command = Annotated[str, AfterValidator(_validate_command)]
Schedule = Annotated[str, AfterValidator(_validate_schedule)]
TimeZone = Annotated[str, AfterValidator(_validate_time_zone)]
UrlPath = Annotated[str, AfterValidator(_validate_url_path)]
WebAddress = Annotated[str, AfterValidator(_validate_web_address)]
HeaderName = Annotated[str, AfterValidator(_validate_header_name)]
HeaderValue = Annotated[str, AfterValidator(_validate_header_value)]
MailAddress = Annotated[str, AfterValidator(_validate_mail_address)]
Password = Annotated[str, AfterValidator(_validate_password_placeholder)]
ServiceName = Annotated[str, AfterValidator(_validate_service_name)]
ScopedServiceName = Annotated[str, AfterValidator(_validate_scoped_service_name)]
MetadataKey = Annotated[str, AfterValidator(_validate_metadata_key)]
VariableName = Annotated[str, AfterValidator(_validate_variable_name)]
SignalName = Annotated[str, AfterValidator(_validate_signal_name)]
Umask = Annotated[int, PlainValidator(_parse_umask)]
RlimitName = Annotated[str, AfterValidator(_validate_rlimit_name)]
RlimitValue = Annotated[int, PlainValidator(_parse_rlimit_value)]
ShutdownActionValue = Annotated[str, AfterValidator(_validate_shutdown_action)]
ConditionValue = Annotated[Condition, build_enum_validator(Condition)]
Conditions = Annotated[dict[str, ConditionValue], BeforeValidator(_to_condition_mapping)]
