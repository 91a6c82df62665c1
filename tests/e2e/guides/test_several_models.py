"""Follows "Several models at one address", with llama-server, Caddy and OpenAI's client. The GGUF models are tiny."""

import re

import pytest
from e2e.clusters.http_load import require_programs
from e2e.guides.speech import QUICKER, copy_example
from e2e.pool.test_llama_server import LLAMA_SERVER
from support.followed_page import GUIDES, follow, read_status, type_in
from testbed.cluster import ROOT
from testbed.ports import free_port

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

CADDY = ROOT / ".venv" / "caddy" / "bin" / "caddy"


def list_loaded(reader):
    members = (each["member"].partition("/")[0] for each in read_status(reader)["members"] if each["pid"])
    return {each for each in members if each in {"Chat", "Embed", "Speech"}}


def test__three_models__load_on_demand__and_answer_openais_client_at_one_address(reader, tmp_path):
    require_programs(str(LLAMA_SERVER), str(CADDY), "curl")
    pytest.importorskip("openai", reason="`make test-long` installs it")
    from support.tiny_model import write_tiny_model  # noqa: PLC0415 - `make test` collects this file without gguf

    copy_example(tmp_path)
    app, start = tmp_path / "app", "quaestor cluster --detach"
    for name in "chat.gguf", "embed.gguf":
        write_tiny_model(app / name)
    type_in(reader, f"cd app && PATH=$PATH:{LLAMA_SERVER.parent}:{CADDY.parent}")
    type_in(reader, f"export XDG_CONFIG_HOME={tmp_path} XDG_DATA_HOME={tmp_path}")
    ports = {port: str(free_port()) for port in ("5150", "8000", "8080")}
    edits = "; ".join(f"s/{old}\\b/{new}/" for old, new in (ports | QUICKER).items())
    # A real embedding model names its pooling itself.
    given = ports | {"pip install": "true", "--embeddings": "--embeddings --pooling mean"}
    given[start] = f"sed -i '{edits}' *.yml && {start}"

    first, _, rest = (GUIDES / "several-models.md").read_text().partition("## Call them")
    *_, (_, listing) = follow(first, reader, folder=app, given=given)
    assert (re.findall(r'"id": "(.*?)"', listing), list_loaded(reader)) == (["chat", "embed", "whisper-1"], set())
    calls, _, rest = rest.partition("## Warm a model up")
    ((_, answers),) = follow(calls, reader, folder=app, given=given)
    assert (len(answers.splitlines()[-1]), list_loaded(reader)) == (20, {"Chat", "Embed", "Speech"})
    follow(rest, reader, folder=app, given=given)
