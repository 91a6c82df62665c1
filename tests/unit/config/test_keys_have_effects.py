"""No key is accepted without an effect: it changes the specification, and other code reads the specification."""

from __future__ import annotations

import ast
import copy
import json
import os
import pwd
import re
import shutil
import sys
from collections.abc import Iterator
from dataclasses import MISSING, fields, is_dataclass
from functools import reduce
from pathlib import Path
from typing import Any

import pytest
from support.certificates import Authority
from unit.config.config_fuzz_documents import good_values

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, actors, load_cluster, load_standalone_balancer
from quaestor_actors.config.checks.agent_keys import ETCD_CLIENT_KEYS, ETCD_MEMBER_KEYS
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.changes.differences import FIELD_LABELS, diff_specs
from quaestor_actors.core.changes.plan import build_plan
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.keys.agent import JOB_ONLY_KEYS, AgentKeys, FloatingKeys
from quaestor_actors.core.keys.balancer import BalancingKeys, DnsKeys, GatewayKeys, LoadBalancerKeys, XdsKeys
from quaestor_actors.core.keys.cluster import ActorKeys, ApiKeys, ClusterKeys, EtcdKeys, HostKeys, MetricsKeys
from quaestor_actors.core.keys.declaration import ChangeEffect, SectionKeys
from quaestor_actors.core.keys.notify import MailKeys, NotifyKeys, WebhookKeys
from quaestor_actors.core.keys.sections import KEY_SECTIONS
from quaestor_actors.core.spec import ActorSpec, ClusterSpec, IncidentKind, ReceiverSpec
from quaestor_actors.errors import ConfigError

PACKAGE = Path(__file__).parents[3] / "quaestor_actors"

MAIL = {"host": "h", "from": "a@b", "to": "c@d", "user": "u", "password": "{secret:first}"}
FILE: dict[str, Any] = {
    "clusterConfig": {
        "name": "c",
        "cookieFile": "cookie",
        "hosts": {
            "a1": {"address": "127.0.0.1", "capabilities": ["camera"]},
            "a2": {"address": "127.0.0.1", "adminPort": 7072},
        },
        "metrics": {"port": 9150},
        "api": {"port": 5180},
        "notify": {
            "n": {"program": "sh"},
            "w": {"webhook": {"url": "http://w"}, "secretsFile": "secrets"},
            "m": {"mail": MAIL, "secretsFile": "secrets"},
        },
        "actors": {"T": {"class": "parts:A"}},
    },
    "agents": [
        {"agentType": "Worker", "executablePath": "sh"},
        {"agentType": "KeyValueStore", "hosts": ["a1"]},
        {"agentType": "F", "executablePath": "sh", "floating": {}},
    ],
}
BALANCER_FILE: dict[str, Any] = {
    "loadBalancerConfig": {"xds": {"port": 18000}, "dns": {"port": 5353}, "services": {"S": {}}},
    "agents": [],
}

PLACES: dict[type[SectionKeys], tuple[Any, ...]] = {
    ClusterKeys: ("clusterConfig",),
    ActorKeys: ("clusterConfig", "actors", "T"),
    HostKeys: ("clusterConfig", "hosts", "a1"),
    MetricsKeys: ("clusterConfig", "metrics"),
    ApiKeys: ("clusterConfig", "api"),
    NotifyKeys: ("clusterConfig", "notify", "n"),
    WebhookKeys: ("clusterConfig", "notify", "w", "webhook"),
    MailKeys: ("clusterConfig", "notify", "m", "mail"),
    EtcdKeys: ("clusterConfig", "etcd"),
    AgentKeys: ("agents", 0),
    FloatingKeys: ("agents", 2, "floating"),
    LoadBalancerKeys: ("loadBalancerConfig",),
    XdsKeys: ("loadBalancerConfig", "xds"),
    DnsKeys: ("loadBalancerConfig", "dns"),
    BalancingKeys: ("loadBalancerConfig", "services", "S"),
    GatewayKeys: ("loadBalancerConfig", "services", "S", "gateway"),
}
"""Where a mapping of each kind is in its file."""

VALUES: dict[str, list[Any]] = {
    "memberPorts": ["20000-20999"],
    "address": ["127.0.0.2"],
    "api": [{"port": 5181}],
    "applyChanges": ["manual"],
    "body": [{"text": "{Summary}"}],
    "caCertificateFile": ["root.pem"],
    "callerHeader": ["Authorization"],
    "certificate": ["own.pem", "copy.pem"],
    "class": ["parts:B"],
    "clientCertificate": ["both.pem"],
    "clientPrivateKeyFile": ["own.key", "copy.key"],
    "cookieFile": ["copy"],
    "dependsOn": [["KeyValueStore"]],
    "dns": [{"port": 5354}],
    "domain": ["services.internal"],
    "endpoints": [["10.0.0.9:2379"]],
    "envFile": ["variables"],
    "etcd": [True],
    "failedChange": ["pause"],
    "from": ["x@y"],
    "freePaths": [["/v1/models"]],
    "gateway": [{"port": 8001}],
    "hosts": [{"a1": {"address": "127.0.0.1"}}, ["a1"]],
    "incidents": [["given_up"]],
    "mail": [MAIL, {**MAIL, "port": 25}],
    "metrics": [{"port": 9151}],
    "missedRuns": ["catch_up"],
    "notifySocket": ["abstract"],
    "order": ["shortestFirst"],
    "overlappingRuns": ["queue"],
    "password": ["{secret:second}"],
    "privateKeyFile": ["own.key", "copy.key"],
    "queueHosts": [["a1"]],
    "ranking": ["original"],
    "requires": [["camera"]],
    "schedule": ["@daily"],
    "services": [{"S": {"sameHostFirst": True}}],
    "settings": [{"size": 1}],
    "storePasswordFile": ["password", "copy"],
    "timeZone": ["Europe/Berlin"],
    "tokensFile": ["tokens"],
    "url": ["http://x"],
    "webhook": [{"url": "http://x"}, {"url": "http://y"}],
    "xds": [{"port": 18001}],
    "user": [pwd.getpwuid(os.geteuid()).pw_name],
}
"""For keys whose values name something that must exist. Other keys take the values with which fuzzing begins."""

BESIDE: dict[str, dict[str, Any]] = {
    "autoShutdown": {"restart": "transient"},
    "certificate": {"privateKeyFile": "own.key"},
    "clientPrivateKeyFile": {"clientCertificate": "own.pem"},
    "enforceMutualTls": {"certificate": "own.pem", "privateKeyFile": "own.key"},
    "gateway": {"queue": True, "gateway": {"port": 8000}},
    "idleSeconds": {"serviceNames": ["Queued"], "minProcessCount": 0},
    "mail": {"program": None, "secretsFile": "secrets"},
    "maxCallSeconds": {"serviceNames": ["Queued"]},
    "minProcessCount": {"serviceNames": ["Queued"]},
    **{key: {"schedule": "@daily"} for key in JOB_ONLY_KEYS},
    "periodSeconds": {"intensity": 5},
    "privateKeyFile": {"certificate": "own.pem"},
    "probeCommand": {"probe": "exec"},
    "probePath": {"probe": "http"},
    "significant": {"restart": "transient"},
    "storePasswordFile": {"storeUser": "u"},
    "storeUser": {"storePasswordFile": "password"},
    "notifyAccess": {"probe": "notify"},
    "notifySocket": {"probe": "notify"},
    "watchdogSeconds": {"probe": "notify"},
    "webhook": {"program": None},
}
"""Other keys that a key needs, where its mapping has them."""

UNREAD: dict[str, str] = {}
"""Fields of specifications that no code reads by design, each with the reason."""


NOT_NAMED = {"agentType", "dataDirectory", "peerPort", "etcd"}
"""Keys that `quaestor plan` does not name: the name of an agent, and parts of etcd's arguments."""

INDIRECT_EFFECTS = {
    (AgentKeys, "serviceNames"): "with several hosts, the first name changes the default of hostName",
    (AgentKeys, "schedule"): "a service that becomes a job is replaced",
    (ClusterKeys, "etcd"): "it stands for an agent",
    (LoadBalancerKeys, "port"): "it is part of the name of a balancer that runs alone",
}
"""Keys whose first value has another effect than the declared one, each with the reason."""

COMPUTED_DEFAULTS = {ActorSpec: {"settings": {}}, ReceiverSpec: {"program": (), "incidents": tuple(IncidentKind)}}
"""The values that the loader computes for missing keys."""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the files that the values name."""
    folder = tmp_path_factory.mktemp("keys")
    authority = Authority(folder)
    authority.issue("localhost", file_name="own")
    (folder / "both.pem").write_bytes((folder / "own.pem").read_bytes() + (folder / "own.key").read_bytes())
    secrets = b"first secret\nsecond secret\n"
    tokens = b"bot read " + b"t" * 32
    for name, content in (("cookie", b"c" * 32), ("password", b"secret"), ("tokens", tokens), ("secrets", secrets)):
        (folder / name).write_bytes(content)
    (folder / "variables").write_text("A=1")
    for name, other in (("own.pem", "copy.pem"), ("own.key", "copy.key"), ("cookie", "copy")):
        shutil.copy(folder / name, folder / other)
    for file in folder.iterdir():
        file.chmod(0o600)
    return folder


def specification(folder: Path, kind: type[SectionKeys], keys: dict[str, Any]) -> ClusterSpec | None:
    """Load the file with these keys in a mapping of a kind; None: it has a fault."""
    has_gateway = kind is GatewayKeys or "gateway" in keys
    is_balancers = PLACES[kind][0] == "loadBalancerConfig" and not has_gateway
    file = copy.deepcopy(BALANCER_FILE if is_balancers else FILE)
    if has_gateway:
        file["agents"].append({"agentType": "LoadBalancer"})
        file["loadBalancerConfig"] = {
            "services": {"S": {"gateway": {"port": 8000}, "queue": True} if kind is GatewayKeys else {}}
        }
    if kind is EtcdKeys or "etcd" in keys:
        file["clusterConfig"]["etcd"] = {}
        del file["agents"][1]
        file["clusterConfig"]["hosts"]["a2"]["address"] = "127.0.0.2"
    if keys.get("serviceNames") == ["Queued"]:
        file["agents"].append({"agentType": "LoadBalancer"})
        file["loadBalancerConfig"] = {"services": {"Queued": {"queue": True}}}
    place = (
        ("agents", 1)
        if kind is AgentKeys and keys.keys() & (ETCD_CLIENT_KEYS | ETCD_MEMBER_KEYS) - {"hosts"}
        else PLACES[kind]
    )
    reduce(lambda part, step: part[step], place, file).update(keys)
    (folder / LOAD_BALANCER_FILE).unlink(missing_ok=True)
    (folder / (LOAD_BALANCER_FILE if is_balancers else CLUSTER_FILE)).write_text(json.dumps(file))
    try:
        if is_balancers:
            return load_standalone_balancer(folder, environ={}).spec
        return load_cluster(folder, environ={"PATH": "/usr/bin:/bin"}, host="a1", is_tolerant=True).spec
    except ConfigError:
        return None


@pytest.mark.long
@pytest.mark.parametrize(("kind", "key"), [(kind, key) for kind in KEY_SECTIONS for key in kind.list_key_names()])
def test__every_key__changes_the_specification_and_is_named_in_plans(
    folder: Path, monkeypatch: pytest.MonkeyPatch, kind: type[SectionKeys], key: str
) -> None:
    # Importing the class takes longer than everything else here.
    monkeypatch.setattr(actors, "_try_class", lambda *_: ())
    beside = {name: value for name, value in BESIDE.get(key, {}).items() if name in kind.list_key_names()}
    without = specification(folder, kind, beside)
    values = VALUES.get(key, good_values(kind)[key])
    found = ((value, specification(folder, kind, {**beside, key: value})) for value in values)
    others = ((value, spec) for value, spec in found if spec is not None)
    # Without a required key there is no specification. Then two values must differ.
    first = next(others)[1] if without is None else without
    value, other = next(((value, spec) for value, spec in others if spec != first), (None, None))
    assert other is not None, f"{key} is accepted, but does not change the specification"
    if kind is GatewayKeys and key in {"models", "pathPrefix"}:
        assert other.agents[-1].agent_type == f"gateway-{other.agents[-1].ports[0]}"
        return
    if kind is GatewayKeys or key == "gateway":
        # It stands for an agent, whose arguments have its keys.
        assert observe_effect(first, other) is ChangeEffect.REPLACE
        return
    named = {part: after for name, _, after in diff_specs(first, other) for part in name.split(".")}
    if kind is EtcdKeys and key == "port":
        # A plan names the keys of the agent that `etcd` stands for.
        named[key] = named["ports"][0]
    assert (key in named) is (key not in NOT_NAMED), f"declare the field that {key} fills"
    if isinstance(value, int | float) and key not in NOT_NAMED:
        assert named[key] == value, f"plans show {key} in another unit"
    declared = next(each for each in kind.list_keys() if each.name == key)
    if (kind, key) not in INDIRECT_EFFECTS:
        assert declared.effect is observe_effect(first, other), f"{key} declares another effect than it has"


def observe_effect(old: ClusterSpec, new: ClusterSpec) -> ChangeEffect:
    """Return what a change does to the members and user actors that run."""
    if re.search(r"cannot change .*while (it|the cluster) runs", build_plan(old, new).refusal or ""):
        return ChangeEffect.REFUSE
    before, after = (
        {name: fingerprint for agent in spec.agents for name, fingerprint in compute_launch_fingerprints(agent).items()}
        | {actor.name: actor.made_of for actor in spec.actors}
        for spec in (old, new)
    )
    is_kept = all(before[name] == after[name] for name in before.keys() & after.keys())
    return ChangeEffect.KEEP if is_kept else ChangeEffect.REPLACE


@pytest.mark.parametrize("kind", KEY_SECTIONS)
def test__default_of_a_key__is_that_of_its_field(kind: type[SectionKeys]) -> None:
    for spec_class in {spec_class for key in kind.list_keys() for spec_class in key.fills}:
        required = {
            field.name: None for field in fields(spec_class) if field.default is field.default_factory is MISSING
        }
        built = build_spec(spec_class, kind(), **required, **COMPUTED_DEFAULTS.get(spec_class, {}))
        assert built == spec_class(**required)


def test__every_field_of_the_specifications__has_a_name_for_people() -> None:
    kinds = {*specifications(), GatewaySpec}
    compared = {(kind, field.name) for kind in kinds for field in fields(kind) if field.compare}
    assert set(FIELD_LABELS) == compared, "let a key fill the field, or label it in core/changes/differences.py"


@pytest.mark.long
def test__every_field_of_the_specifications__is_read() -> None:
    """Find fields that are set and never used. A field passes if any attribute that is read has its name."""
    read = {name for file in PACKAGE.rglob("*.py") for name in read_attributes(file)}
    unread = {f"{kind.__name__}.{field.name}" for kind in specifications() for field in fields(kind)} - {
        f"{kind.__name__}.{name}" for kind in specifications() for name in read
    }
    assert unread == UNREAD.keys(), "let code read these fields, or give the reason in UNREAD"


def specifications() -> list[type[Any]]:
    """Return the class of a cluster's specification, and those of all its parts."""
    found: list[type[Any]] = [ClusterSpec]
    for kind in found:
        # Fields that do not count in comparisons tell where a specification comes from.
        words = {word for field in fields(kind) if field.compare for word in re.findall(r"\w+", str(field.type))}
        parts = (vars(sys.modules[kind.__module__]).get(word) for word in sorted(words))
        found += [part for part in parts if isinstance(part, type) and is_dataclass(part) and part not in found]
    return found


def read_attributes(file: Path) -> Iterator[str]:
    """Yield the attributes that a module outside the configuration reads, except those of its own objects."""
    if file.is_relative_to(PACKAGE / "config"):
        return
    own = {kind.__name__ for kind in specifications()}
    for part in ast.parse(file.read_text(encoding="utf-8")).body:
        is_specification = isinstance(part, ast.ClassDef) and part.name in own
        for node in ast.walk(part):
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load):
                is_own = isinstance(node.value, ast.Name) and node.value.id == "self"
                if not is_own or is_specification:
                    yield node.attr
