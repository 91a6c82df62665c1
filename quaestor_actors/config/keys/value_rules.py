"""The pydantic validators for the types of configuration values in `core.keys.value_types`.

A validator's error gives the expected value; `quaestor_actors.config.keys.messages` adds the value in the file.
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
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC
from difflib import get_close_matches
from enum import StrEnum
from functools import cache, partial
from types import GenericAlias, UnionType
from typing import Annotated, Final, Union, get_args, get_origin
from urllib.parse import urlsplit

from cronsim import CronSimError
from pydantic import AfterValidator, BeforeValidator, Field, PlainValidator, WrapValidator
from pydantic_core import PydanticCustomError

from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.config.yaml.values import excerpt, parse_boolean, parse_number
from quaestor_actors.core.job.schedule import CRON_FIELD_COUNT, find_next_scheduled_time
from quaestor_actors.core.keys import value_types
from quaestor_actors.core.probe import AUTO_PATH
from quaestor_actors.core.spec import NEVER, UNLIMITED

RLIMIT_NAMES: Final = tuple(
    name.removeprefix("RLIMIT_").lower() for name in dir(resource) if name.startswith("RLIMIT_")
)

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
"""As in crontab(5)."""

# A worker accepts watches from as many balancer processes.
MAX_FRONTENDS = 64
MAX_PORT = 65535
# The kernel's least quota is 1 ms, and its period is 100 ms.
_MIN_CPU_LIMIT = 0.01
_MAX_RLIMIT = 2**63 - 1
_MAX_UMASK = 0o777
_MAX_DOMAIN_LENGTH = 100
"""A DNS name has 253 characters at most, including scope and service."""
_DNS_LABEL = r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?"
_BROADCAST_ADDRESS = ipaddress.IPv4Address("255.255.255.255")
_ENDPOINT = r"(?:(?P<name>[^\[\]/:\s]+)|\[(?P<ip6>[0-9A-Fa-f:.]+)\]):(?P<port>\d{1,5})"
_IDENTIFIER = r"[A-Za-z_]\w*"
_DOTTED_NAME = rf"{_IDENTIFIER}(?:\.{_IDENTIFIER})*"
_CLASS_NAME = rf"{_DOTTED_NAME}:{_DOTTED_NAME}"


def _error(sentence: str) -> PydanticCustomError:
    # The sentence is a field, because braces in a template would be fields.
    return PydanticCustomError("rule", "{sentence}", {"sentence": sentence})


def _expected(what: str) -> PydanticCustomError:
    """It is reported as "expected `what`, found ..."."""
    return PydanticCustomError("expected", "{what}", {"what": what})


def _expected_text(what: str, text: str, hint: str = "") -> PydanticCustomError:
    """Like `_expected`, for a value that counts as text even if it looks like a number."""
    return _error(f"expected {what}, found text '{excerpt(text)}'{hint}")


def _join_with_or(words: tuple[str, ...]) -> str:
    return " or ".join(part for part in (", ".join(words[:-1]), words[-1]) if part)


def find_name_error(text: str) -> str:
    """Return why a text cannot name an agent or a cluster, or "" if it can. Such names become file names."""
    if text.isprintable() and text == text.strip() and re.fullmatch(r"[^./-][^/]{0,59}", text):
        return ""
    rule = "1 to 60 printable characters without `/`, not starting with `.` or `-`"
    return f"expected {rule}, found text '{excerpt(text)}'"


def _check_name(text: str) -> str:
    if problem := find_name_error(text):
        raise _error(problem)
    return text


def _to_number(value: object) -> object:
    return parse_number(value) if isinstance(value, str) else value


def _to_whole_number(value: object) -> object:
    number = _to_number(value)
    return int(number) if isinstance(number, float) and number.is_integer() else number


def _to_boolean(value: object) -> object:
    return parse_boolean(value) if isinstance(value, str) else value


def _to_section(value: object) -> object:
    """`true` becomes an empty mapping, and `false` None."""
    truth = _to_boolean(value)
    if isinstance(truth, bool):
        return {} if truth else None
    if value is not None and not isinstance(value, dict):
        raise _expected("true, false or a mapping")
    return value


def _check_port(number: int) -> int:
    if not 1 <= number <= MAX_PORT:
        raise _error(f"expected a port from 1 to {MAX_PORT}, found {excerpt(str(number))}")
    return number


def _check_host(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s/\\]", text):
        raise _expected_text("a host name without spaces or slashes", text)
    if re.fullmatch(r"[^:]+:\d*", text):
        raise _expected_text("a host name without a port", text, "; the port has its own key")
    return text


def _check_domain(text: str) -> str:
    labels = text.removesuffix(".").lower()
    if len(labels) > _MAX_DOMAIN_LENGTH or not re.fullmatch(rf"{_DNS_LABEL}(?:\.{_DNS_LABEL})*", labels, re.ASCII):
        raise _expected_text("a domain such as quaestor or services.internal", text)
    return labels


def _check_identifier(what: str, text: str) -> str:
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        rule = "a letter and then letters, digits, `.`, `-` or `_`, 60 at most"
        raise _expected_text(f"the name of {what}, {rule}", text)
    return text


def _check_capability(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}", text, re.ASCII):
        raise _expected_text("a capability, letters, digits, `.`, `-` or `_`, 60 at most", text)
    return text


def _check_class(text: str) -> str:
    if not re.fullmatch(_CLASS_NAME, text, re.ASCII):
        raise _expected("package.module:Class")
    return text


def _check_ranking(text: str) -> str:
    if not re.fullmatch(rf"{_IDENTIFIER}(?:[.-]\w+)*|{_CLASS_NAME}", text, re.ASCII):
        raise _expected("least_loaded, original, the name of an entry point or package.module:Class")
    return text


def _check_address(text: str) -> str:
    try:
        address = ipaddress.IPv4Address(text)
    except ValueError:
        raise _expected("an IPv4 address such as 10.0.0.7") from None
    if address.is_unspecified or address.is_multicast or address == _BROADCAST_ADDRESS:
        raise _error(f"{text} is not the address of a host; write the address by which other hosts reach it")
    return text


def _check_port_range(value: object) -> str:
    found = re.fullmatch(r"([0-9]{1,5}) ?- ?([0-9]{1,5})", value) if isinstance(value, str) else None
    if found is None or not 1024 <= int(found[1]) <= int(found[2]) <= MAX_PORT:  # noqa: PLR2004 - lower ones need root
        raise _expected(f"a range of ports within 1024-{MAX_PORT}, such as 20000-20999")
    return f"{int(found[1])}-{int(found[2])}"


def _check_network(text: str) -> str:
    try:
        loose = ipaddress.IPv4Network(text, strict=False)
    except ValueError:
        raise _expected("a network such as 10.0.0.0/24") from None
    try:
        return str(ipaddress.IPv4Network(text))
    except ValueError:
        raise _error(f"{excerpt(text)} is an address within a network; did you mean {loose}?") from None


def _parse_endpoint(value: object) -> tuple[str, int]:
    rule = "host:port such as 10.0.0.7:2379 or [::1]:2379, without a scheme"
    if not isinstance(value, str) or (parts := re.fullmatch(_ENDPOINT, value, re.ASCII)) is None:
        raise _expected(rule)
    return _check_host(parts["name"] or parts["ip6"]), _check_port(int(parts["port"]))


def _check_user(text: str) -> str:
    if not text or not text.isprintable():
        raise _expected_text("the name of a user", text)
    return text


def _check_file(text: str) -> str:
    if not text.strip():
        raise _error("expected the path of a file, found empty text")
    if re.match(r"[A-Za-z]:[\\/]|\\\\", text):
        raise _error("a Windows path; write the path on this machine")
    if re.match(r"~[\w.-]*/|~$", text):
        home = os.path.expanduser(text)  # noqa: PTH111 - Path's raises for an unknown user
        raise _error(f"~ only means the home directory in a shell; write {excerpt(home)}")
    return text


def _parse_env_file(value: object) -> value_types.EnvFileItem:
    if isinstance(value, str):
        return value_types.EnvFileItem(_check_file(value))
    if not isinstance(value, dict):
        raise _expected("the path of a file, or {path: FILE, format: FORMAT}")
    given = {key.lower(): each for key, each in value.items()}
    path, word = given.pop("path", None), given.pop("format", None)
    if given:
        raise _error(f"unknown key {excerpt(next(iter(given)))} (known are path, format)")
    if not isinstance(path, str):
        raise _error("names no file; write {path: FILE, format: FORMAT}")
    formats = tuple(each.value for each in value_types.EnvFileFormat)
    if word is not None and str(word).lower() not in formats:
        raise _error(f"expected the format {_join_with_or(formats)}, found '{excerpt(str(word))}'")
    return value_types.EnvFileItem(_check_file(path), None if word is None else value_types.EnvFileFormat(word.lower()))


def _check_arguments(text: str) -> str:
    try:
        shlex.split(text)
    except ValueError:
        raise _error("a quote is not closed, or a backslash ends the line; quote the arguments as in a shell") from None
    if found := find_misspelt_placeholder(text):
        raise _error(f"unknown placeholder {excerpt(found[0])} (did you mean {found[1]}?)")
    return text


def _check_schedule(text: str) -> str:
    fields = text.split()
    word = " ".join(fields).lower()
    if word == MANUAL_SCHEDULE or word in _CRON_NICKNAMES:
        return _CRON_NICKNAMES.get(word, word)
    if word == "@reboot":
        raise _error("@reboot is no time; an agent without schedule and with restart: temporary runs at each start")
    if len(fields) not in {CRON_FIELD_COUNT, CRON_FIELD_COUNT + 1}:
        raise _expected('minute, hour, day, month and weekday as in "*/5 * * * *", @daily or manual')
    try:
        first = find_next_scheduled_time(" ".join(fields), time.time(), UTC)
    except CronSimError as error:
        field = str(error).removeprefix("Bad ").replace("-", " ")
        has_weekday_range = field == "day of week" and "-" in fields[-1]
        hint = ", and a range ends on Sunday at the latest: fri-sun,mon" if has_weekday_range else ""
        raise _error(f"the {field} of '{excerpt(text)}' is not valid; crontab(5) lists the values{hint}") from None
    except ValueError, TypeError:
        # cronsim stumbles over endless numbers, and over steps of `#` and `L`.
        raise _error(f"'{excerpt(text)}' is no cron expression; crontab(5) lists the values") from None
    if first is None:
        raise _error(f"'{excerpt(text)}' names a day that never comes; correct the day or the month")
    return " ".join(fields)


@cache
def _list_time_zones() -> dict[str, str]:
    """Finding them opens hundreds of files."""
    return {name.lower(): name for name in zoneinfo.available_timezones()}


def _check_zone(text: str) -> str:
    with suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        return zoneinfo.ZoneInfo(text).key
    known = _list_time_zones()
    if text.lower() in known:
        return known[text.lower()]
    if not known:
        raise _error("this machine knows no time zones; install its package tzdata")
    close = get_close_matches(text.lower()[:100], known, n=1)
    hint = f" (did you mean {known[close[0]]}?)" if close else ""
    raise _expected_text("a time zone such as UTC or Europe/Berlin", text, hint)


def _check_shutdown(text: str) -> str:
    if text.lower() not in {"none", "kill"}:
        raise _expected_text("None or Kill", text)
    return text.lower()


def _check_service(text: str) -> str:
    if not text:
        raise _error("an empty name; leave out serviceNames to check the whole server")
    if not text.isprintable() or re.search(r"[\s/]", text):
        raise _expected_text("a service name without spaces or slashes", text)
    return text


def _check_scoped_service(text: str) -> str:
    # Only a service with a slash in its own name has an empty scope before it.
    if not text.isprintable() or text.startswith("xds:") or not re.fullmatch(r"[^\s/]+|(?:[^/]+|/[^/]+)/\S+", text):
        raise _expected("a service such as Greeter, or prod/Greeter in the scope prod")
    return text


def _check_metadata_key(text: str) -> str:
    if not re.fullmatch(r"[\w.-]+", text, re.ASCII):
        raise _expected("a metadata key of letters, digits, `.`, `-` or `_`")
    key = text.lower()
    if key.endswith("-bin"):
        raise _error("a key that ends with -bin has binary values, which xDS clients do not hash; use another one")
    if key.startswith("grpc-"):
        raise _error("gRPC reserves the keys that begin with grpc-; use another one")
    return key


def _check_variable(text: str) -> str:
    if not text or not text.isprintable() or re.search(r"[\s=]", text):
        raise _error(f"'{excerpt(text)}' cannot name an environment variable")
    return text


def _check_command(text: str) -> str:
    if not text.strip():
        raise _error("expected a command, found empty text")
    return _check_arguments(text)


def _check_url_path(text: str) -> str:
    if not re.fullmatch(r"/[!-~]*", text):
        rule = "a path that starts with / and has no spaces; other characters are written like %C3%A4"
        raise _expected_text(rule, text)
    return text


def _check_probe_path(text: str) -> str:
    return text if text == AUTO_PATH else _check_url_path(text)


def _check_free_path(text: str) -> str:
    if re.search(r"[?#]|\*.", _check_url_path(re.sub("^[A-Z]+ ", "", text))):
        raise _expected_text("a path without a query, which may have * only at its end", text)
    return text


def _check_path_prefix(text: str) -> str:
    """Return it without a slash at its end."""
    if re.search(r"[?#*{}]|//|/\.\.?(/|$)", _check_url_path(text)):
        raise _expected_text("the beginning of a path, such as /ocr, without * or a query", text)
    return text.removesuffix("/") or "/"


def _check_model_name(text: str) -> str:
    if not re.fullmatch(r"[^{}*,]{1,200}", text) or not text.isprintable() or text != text.strip():
        raise _expected_text("one exact name of at most 200 characters, without *, commas or braces", text)
    return text


def _check_url(text: str) -> str:
    # The whole address may be a secret, so no message shows it.
    if not re.fullmatch(r"https?://[!-~]+|\{secret:[\w.-]+\}[!-~]*", text, re.ASCII | re.IGNORECASE):
        raise _error("expected an address that begins with https:// or http://, or {secret:NAME}, without spaces")
    return text


def _check_page_url(text: str) -> str:
    # It may have a password or a token, so no message shows it.
    found = re.fullmatch(
        r"https?://(?:[a-z0-9_.-]+|\[[0-9a-f:.]+\])(?::\d+)?(?:/[\w.~%/+-]*)?", text, re.ASCII | re.IGNORECASE
    )
    with suppress(ValueError):
        if found is not None and urlsplit(text).port != 0:
            return text
    raise _error("expected an address such as https://ops.example.org/quaestor/, without a user, a password, ? or #")


def _check_header_name(text: str) -> str:
    if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", text, re.ASCII):
        raise _error(f"'{excerpt(text)}' cannot name an HTTP header")
    return text


def _check_header_value(text: str) -> str:
    if not re.fullmatch(r"[ -~]*", text):
        raise _error("expected printable ASCII characters, as HTTP allows no others in a header")
    return text


def _check_mail(text: str) -> str:
    if not re.fullmatch(r"[^\s<>@,;:\"()\\]+@[^\s<>@,;:\"()\\]+", text) or not text.isprintable():
        raise _expected_text("an address such as ops@example.org, without a name", text)
    return text


def _check_password(text: str) -> str:
    if not re.fullmatch(r"\{secret:[\w.-]+\}", text, re.ASCII):
        raise _error("expected {secret:NAME}; write the password into secretsFile, after NAME and a space")
    return text


def _check_signal(text: str) -> str:
    members = signal.Signals.__members__
    by_number = {str(one.value): one.name for one in signal.Signals}
    upper = text.upper()
    name = by_number.get(text) or next((known for known in (upper, f"SIG{upper}") if known in members), None)
    if name is None:
        raise _expected_text("a signal such as SIGTERM", text)
    # Some signals have two names.
    name = members[name].name
    if name == "SIGSTOP":
        raise _error("expected a signal that ends a process; SIGSTOP only pauses it")
    return name


def _check_cpus(value: float) -> float:
    if 0 < value < _MIN_CPU_LIMIT:
        raise _expected(f"a number of CPUs not below {_MIN_CPU_LIMIT}, or 0 for no limit")
    return value


def _parse_umask(value: object) -> int:
    if not isinstance(value, str):
        raise _expected("an octal number with its leading zero")
    if not re.fullmatch(r"(?:0[oO])?[0-7]{1,5}", value, re.ASCII) or int(value, 8) > _MAX_UMASK:
        raise _expected("an octal number from 000 to 777")
    return int(value, 8)


def _check_rlimit(text: str) -> str:
    if text.lower() in RLIMIT_NAMES:
        return text.lower()
    close = get_close_matches(text.lower()[:100], RLIMIT_NAMES, n=1)
    hint = f"did you mean {close[0]}?" if close else f"known are {', '.join(RLIMIT_NAMES)}"
    raise _error(f"unknown limit ({hint})")


def _parse_rlimit(value: object) -> int:
    if isinstance(value, str) and value.lower() == "unlimited":
        return UNLIMITED
    value = _to_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= _MAX_RLIMIT:
        raise _expected("a whole number not below 0, or unlimited")
    return value


def _allow_never(value: object, validate: Callable[[object], object]) -> object:
    if isinstance(value, str) and value.lower() == "never":
        return NEVER
    if isinstance(_to_number(value), str):
        raise _expected("a whole number, or never")
    return validate(value)


def _parse_frontends(value: object) -> int:
    if isinstance(value, str) and value.lower() == "auto":
        return min(len(os.sched_getaffinity(0)), MAX_FRONTENDS)
    value = _to_whole_number(value)
    if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= MAX_FRONTENDS:
        raise _expected(f"a whole number from 1 to {MAX_FRONTENDS}, or auto")
    return value


def _to_conditions(value: object) -> object:
    """In a list of agents, each has the condition `serving`."""
    if not isinstance(value, tuple):
        return value
    if not all(isinstance(item, str) for item in value):
        raise _error("a list holds only agent types; write conditions in a mapping, {KeyValueStore: started}")
    return dict.fromkeys(value, "serving")


def _parse_enum(kind: type[StrEnum], value: object) -> StrEnum:
    members = {member.lower(): member for member in kind}
    if not isinstance(value, str) or value.lower() not in members:
        raise _expected(_join_with_or(tuple(kind)))
    return members[value.lower()]


_VALIDATORS: Final[Mapping[object, tuple[object, ...]]] = {
    value_types.ActorName: (AfterValidator(partial(_check_identifier, "an actor")),),
    value_types.Arguments: (AfterValidator(_check_arguments),),
    value_types.Capability: (AfterValidator(_check_capability),),
    value_types.ClassName: (AfterValidator(_check_class),),
    value_types.CommandText: (AfterValidator(_check_command),),
    value_types.DependencyConditions: (BeforeValidator(_to_conditions),),
    value_types.CpuCount: (AfterValidator(_check_cpus),),
    value_types.DnsDomain: (AfterValidator(_check_domain),),
    value_types.Endpoint: (PlainValidator(_parse_endpoint),),
    value_types.EnvFile: (PlainValidator(_parse_env_file),),
    value_types.FileName: (AfterValidator(_check_file),),
    value_types.FrontendCount: (PlainValidator(_parse_frontends),),
    value_types.HeaderName: (AfterValidator(_check_header_name),),
    value_types.HeaderValue: (AfterValidator(_check_header_value),),
    value_types.HostAddress: (AfterValidator(_check_address),),
    value_types.HostLabel: (AfterValidator(partial(_check_identifier, "a host")),),
    value_types.HostName: (AfterValidator(_check_host),),
    value_types.MailAddress: (AfterValidator(_check_mail),),
    value_types.MetadataKey: (AfterValidator(_check_metadata_key),),
    value_types.Name: (AfterValidator(_check_name),),
    value_types.Network: (AfterValidator(_check_network),),
    value_types.Password: (AfterValidator(_check_password),),
    value_types.Port: (AfterValidator(_check_port), BeforeValidator(_to_whole_number)),
    value_types.PortRange: (PlainValidator(_check_port_range),),
    value_types.RankingName: (AfterValidator(_check_ranking),),
    value_types.ReceiverName: (AfterValidator(partial(_check_identifier, "a receiver")),),
    value_types.RlimitName: (AfterValidator(_check_rlimit),),
    value_types.RlimitValue: (PlainValidator(_parse_rlimit),),
    value_types.Schedule: (AfterValidator(_check_schedule),),
    value_types.ScopedServiceName: (AfterValidator(_check_scoped_service),),
    value_types.ServiceName: (AfterValidator(_check_service),),
    value_types.ShutdownActionName: (AfterValidator(_check_shutdown),),
    value_types.SignalName: (AfterValidator(_check_signal),),
    value_types.SubsectionOrBoolean: (BeforeValidator(_to_section),),
    value_types.TimeZone: (AfterValidator(_check_zone),),
    value_types.Umask: (PlainValidator(_parse_umask),),
    value_types.ProbePath: (AfterValidator(_check_probe_path),),
    value_types.FreePath: (AfterValidator(_check_free_path),),
    value_types.PathPrefix: (AfterValidator(_check_path_prefix),),
    value_types.ModelName: (AfterValidator(_check_model_name),),
    value_types.UserName: (AfterValidator(_check_user),),
    value_types.VariableName: (AfterValidator(_check_variable),),
    value_types.PageAddress: (AfterValidator(_check_page_url),),
    value_types.WebAddress: (AfterValidator(_check_url),),
}


def add_validators(value_type: object) -> object:
    """Return a value type annotated with its pydantic validators, and with those of its nested types."""
    origin, parts = get_origin(value_type), get_args(value_type)
    if origin is Annotated:
        return Annotated[add_validators(parts[0]), *_list_validators(value_type)]
    if origin in {Union, UnionType}:
        return Union[tuple(map(add_validators, parts))]  # noqa: UP007 - the members are only known at run time
    if origin in {tuple, Mapping}:
        return GenericAlias(tuple if origin is tuple else dict, tuple(map(add_validators, parts)))
    if isinstance(value_type, type) and issubclass(value_type, StrEnum):
        return Annotated[value_type, PlainValidator(partial(_parse_enum, value_type))]
    return Annotated[bool, BeforeValidator(_to_boolean)] if value_type is bool else value_type


def _list_validators(value_type: object) -> Iterator[object]:
    base, bounds, *labels = get_args(value_type)
    if not isinstance(bounds, value_types.NumberBounds):
        yield from _VALIDATORS[value_type]
        return
    yield Field(gt=bounds.minimum) if bounds.excludes_minimum else Field(ge=bounds.minimum)
    yield Field(le=bounds.maximum) if base is int else Field(le=bounds.maximum, allow_inf_nan=False)
    yield from _VALIDATORS[value_type] if labels else ()
    # Quotes around a value do not matter, because the key determines its type.
    yield BeforeValidator(_to_whole_number if base is int else _to_number)
    if bounds.allows_never:
        yield WrapValidator(_allow_never)


# `quaestor init` validates its arguments with these.
ValidatedCommandArguments = add_validators(value_types.Arguments)
FileName = add_validators(value_types.FileName)
ServiceName = add_validators(value_types.ServiceName)
