"""Adds hosts to the text of a configuration's files, and removes them from it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.own_etcd import MAX_ETCD_HOSTS
from quaestor_actors.config.yaml.editing import EditableYaml, NewValue, find_key_index
from quaestor_actors.config.yaml.lists import to_list_node
from quaestor_actors.config.yaml.nodes import find_value, get_text
from quaestor_actors.config.yaml.values import is_null, parse_boolean
from quaestor_actors.core.spec import ADMIN_PORT, KEY_VALUE_STORE
from quaestor_actors.errors import OperationError

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from quaestor_actors.core.configuration import Configuration
    from quaestor_actors.core.hosts.list_edit import HostListEdit, ListedHost

_CLUSTER: Final = "clusterConfig"
_HOSTS: Final = (_CLUSTER, "hosts")


def edit_host_list(files: Mapping[str, bytes], edit: HostListEdit) -> dict[str, bytes]:
    """Return the new content of each file that an edit changes. Files that have the edit already stay as they are.

    `files` are those of a `Configuration`, the main one first. They keep their comments, layout and encoding.
    A removed host also leaves each list that names it.

    Raises:
        OperationError: a file cannot be edited safely, or something would be left without a host.
    """
    main, *others = (EditableYaml(*each) for each in list(files.items())[: None if edit.removed else 1])
    if edit.cookie_file and _find_node(main.root, _CLUSTER, "cookieFile") is None:
        main.set_value((_CLUSTER, "cookieFile"), edit.cookie_file)
    for host in edit.added:
        _add_host(main, host)
    for name in edit.removed:
        address = _get_text(main.root, *_HOSTS, name, "address")
        for document in (main, *others):
            _remove_references(document, name, address)
        _remove_host(main, name)
    _pin_etcd_hosts(main)
    return {each.file: each.content for each in (main, *others) if each.content != files[each.file]}


def keep_host_list(configuration: Configuration, edit: HostListEdit) -> Configuration:
    """Return a configuration with the edits that commands have made on this machine; the same object if it has them."""
    if not (edit.added or edit.removed) or not (edited := edit_host_list(configuration.files, edit)):
        return configuration
    unedited = {name: configuration.files[name] for name in edited}
    return replace(configuration, files={**configuration.files, **edited}, unedited_files=unedited)


def _find_node(node: yaml.Node | None, *path: str) -> yaml.Node | None:
    for key in path:
        node = find_value(node, key)
    return None if node is None or is_null(node) else node


def _get_text(node: yaml.Node | None, *path: str) -> str:
    return get_text(_find_node(node, *path))


def _add_host(main: EditableYaml, host: ListedHost) -> None:
    path = (*_HOSTS, host.name)
    values: dict[str, NewValue] = {"address": host.address}
    if host.admin_port != ADMIN_PORT or _find_node(main.root, *path, "adminPort") is not None:
        values["adminPort"] = host.admin_port
    if _find_node(main.root, *path) is None:
        main.set_value(path, values)
        return
    for key, value in values.items():
        # A variable is the user's way to set this value.
        if "{env:" not in _get_text(main.root, *path, key):
            main.set_value((*path, key), value)


def _remove_host(main: EditableYaml, name: str) -> None:
    hosts = _find_node(main.root, *_HOSTS)
    if isinstance(hosts, yaml.MappingNode) and (index := find_key_index(hosts, name)) is not None:
        if len(hosts.value) == 1:
            raise OperationError(f"{name} is the last host in {main.file}; `quaestor down --members` stops the cluster")
        main.remove_item(hosts, index)
        main.commit()


def _remove_references(document: EditableYaml, name: str, address: str) -> None:
    for label, section in _iter_sections(document.root):
        # The hosts of the cluster's etcd may be addresses. An external etcd stays on the machine.
        is_own_etcd = label in {"etcd", KEY_VALUE_STORE} and _get_text(section, "processCount") != "0"
        spellings = {name.lower(), address} if is_own_etcd else {name.lower()}
        for mapping, key in ((section, "hosts"), (find_value(section, "floating"), "prefer")):
            if mapping is None or (index := find_key_index(mapping, key)) is None:
                continue
            node = mapping.value[index][1]
            items = to_list_node(node)
            names = [str(item.value) for item in items.value] if isinstance(items, yaml.SequenceNode) else []
            kept = [each for each in names if each.lower() not in spellings]
            if kept == names:
                continue
            if not kept and key == "hosts":
                raise OperationError(
                    f"{document.file}:{node.start_mark.line + 1}: {name} is the only host of {label}; "
                    "name another host there, and run `quaestor apply --hosts all --carry` first"
                )
            if kept and isinstance(node, yaml.SequenceNode):
                document.remove_item(node, next(at for at, each in enumerate(names) if each not in kept))
            else:
                document.replace_value(mapping, index, kept)
    document.commit()


def _iter_sections(root: yaml.Node | None) -> Iterator[tuple[str, yaml.Node | None]]:
    """Yield each section that may name hosts, with its name for messages."""
    yield "etcd", _find_node(root, _CLUSTER, "etcd")
    yield "agentDefaults", _find_node(root, "agentDefaults")
    for sections in (_find_node(root, "agents"), _find_node(root, _CLUSTER, "actors")):
        if isinstance(sections, yaml.MappingNode):
            yield from ((str(key.value), section) for key, section in sections.value)
        elif isinstance(sections, yaml.SequenceNode):
            yield from ((_get_text(section, "agentType"), section) for section in sections.value)


def _pin_etcd_hosts(main: EditableYaml) -> None:
    """Keep etcd on the first hosts, if it runs on all of them and they are too many."""
    hosts, etcd = _find_node(main.root, *_HOSTS), _find_node(main.root, _CLUSTER, "etcd")
    has_etcd = isinstance(etcd, yaml.MappingNode) or parse_boolean(_get_text(etcd)) is True
    pinned = _find_node(etcd, "hosts")
    if has_etcd and not (pinned and pinned.value) and isinstance(hosts, yaml.MappingNode):
        names = [key.value for key, _ in hosts.value]
        if len(names) > MAX_ETCD_HOSTS:
            main.set_value((_CLUSTER, "etcd", "hosts"), names[:MAX_ETCD_HOSTS])
