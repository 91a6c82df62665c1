"""Hosts are added to a configuration's text and removed from it, and the rest of the text stays."""

import codecs

import pytest

from quaestor_actors.config.host_edits import edit_host_list
from quaestor_actors.core.hosts.list_edit import HostListEdit, ListedHost
from quaestor_actors.errors import OperationError

A1, A2 = ListedHost(name="a1", address="10.0.0.1"), ListedHost(name="a2", address="10.0.0.2")
TWO_HOSTS = "clusterConfig:\n  hosts:\n    a1: {address: 10.0.0.1}\n«    a2: {address: 10.0.0.2}\n»"


def split(text: str) -> tuple[str, str]:
    """Return a text without the parts in «», and with them."""
    parts = text.replace("»", "«").split("«")
    return "".join(parts[::2]), "".join(parts)


def edit(text: str, **changes) -> str:
    edited = edit_host_list({"main.yml": text.encode()}, HostListEdit(**changes))
    assert edit_host_list(edited, HostListEdit(**changes)) == {}
    return edited["main.yml"].decode()


@pytest.mark.parametrize(
    "text",
    [
        TWO_HOSTS + "\n  # the name\n  name: x\n",
        "ClusterConfig:\n  HOSTS:\n    a1: {address: 10.0.0.1}  # first«\n    a2: {address: 10.0.0.2}»",
        "clusterConfig:\n   hosts:\n      a1:\n         address: x\n«      a2:\n         address: 10.0.0.2\n»",
        "clusterConfig: {hosts: {a1: {address: x}«, a2: {address: 10.0.0.2}»}, name: x}\n",
        '{"clusterConfig": {"hosts": {\n\t"a1": {"address": "x"}«,\n\t"a2": {"address": "10.0.0.2"}»\n}}}',
        "---\n" + TWO_HOSTS + "...\n",
    ],
)
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_a_host_is_added_in_the_style_of_the_file_and_removed_without_a_trace(text, newline):
    short, long = split(text.replace("\n", newline))
    assert edit(short, added=(A2,)) == long
    assert edit(long, removed=("A2",)) == short


@pytest.mark.parametrize(
    ("bom", "encoding"),
    [(codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF16_BE, "utf-16-be"), (b"", "utf-16-le"), (b"", "cp1252")],
)
def test_the_encoding_stays(bom, encoding):
    short, long = (bom + text.encode(encoding) for text in split("# Zürich\n" + TWO_HOSTS))
    assert edit_host_list({"f": short}, HostListEdit(added=(A2,))) == {"f": long}


@pytest.mark.parametrize(
    "text",
    [
        "clusterConfig:\n  name: x  # y\n«  cookieFile: c\n  hosts:\n    a1: {address: 10.0.0.1}\n»\nagents: []\n",
        "clusterConfig:\n  hosts:« {a1: {address: 10.0.0.1}}»\n  cookieFile: mine\n",
        "clusterConfig: {«cookieFile: c, hosts: {a1: {address: 10.0.0.1}}»}\n",
        "agents: []\n«clusterConfig: {cookieFile: c, hosts: {a1: {address: 10.0.0.1}}}\n»",
    ],
)
def test_missing_keys_are_created(text):
    short, long = split(text)
    assert edit(short, added=(A1,), cookie_file="c") == long


def test_a_listed_host_gets_the_new_address_and_port():
    text = split(TWO_HOSTS)[1]
    moved = ListedHost(name="A2", address="10.0.0.9", admin_port=9)
    assert edit(text, added=(moved,)) == text.replace("10.0.0.2", "10.0.0.9, adminPort: 9")


def test_a_removed_host_leaves_every_list_in_every_file():
    main = split(
        TWO_HOSTS + "  etcd: {hosts: [«10.0.0.2, »a1]}\n  actors: {x: {hosts: [a1«, A2»]}}\n"
        "agentDefaults:\n  hosts:\n«  - a2  # old\n»  # stays\n  - a1\n"
        "agents:\n- {agentType: KeyValueStore, processCount: 0, hosts: [10.0.0.2]}\n"
    )
    other = split("agents:\n  A: {hosts: &h [a1«, a2»]}\n  B: {hosts: *h}\n  C: {floating: {prefer: [«a2»]}}\n")
    files = {"main": main[1].encode(), "other": other[1].encode(), "empty": b""}
    files["short"] = b"agents:\n  D:\n    hosts: a1, a2\n  E:\n    floating:\n      prefer:\n      - a2\n"
    assert edit_host_list(files, HostListEdit(removed=("a2",))) == {
        "main": main[0].encode(),
        "other": other[0].encode(),
        "short": b"agents:\n  D:\n    hosts: [a1]\n  E:\n    floating:\n      prefer: []\n",
    }


@pytest.mark.parametrize(
    ("before", "after"),
    [("true", "{hosts: [b, c, d, e, f]}"), ("{port: 1}", "{port: 1, hosts: [b, c, d, e, f]}"), ("false", "false")],
)
def test_a_sixth_host_leaves_etcd_where_it_is(before, after):
    text = f"clusterConfig:\n  etcd: {before}\n  hosts:\n" + "".join(f"    {n}: {{address: x}}\n" for n in "bcdef")
    assert f"  etcd: {after}\n" in edit(text, added=(A2,))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (split(TWO_HOSTS)[1] + "agents:\n  Db: {hosts: a2}\n", "main.yml:6: a2 is the only host of Db"),
        ("clusterConfig: {hosts: {a2: {address: x}}}", "a2 is the last host"),
        ("clusterConfig:\n  hosts:\n    a2: &x {address: x}\n    a1: *x\n", "main.yml:3: cannot be edited safely"),
        ("clusterConfig: [", "main.yml:1:.*not valid YAML"),
    ],
)
def test_an_impossible_edit_is_refused_with_its_place(text, message):
    with pytest.raises(OperationError, match=message):
        edit(text, removed=("a2",))
