"""Follows "Leave a request, fetch its response", with curl, Python, and Chromium behind Caddy."""

import json
import os
import signal

import pytest
from e2e.clusters.http_load import require_programs
from e2e.guides.speech import QUICKER, copy_example
from e2e.guides.test_several_models import CADDY
from e2e.page.browser import chromium, load
from playwright.sync_api import expect
from support.followed_page import GUIDES, follow, read_status, type_in
from testbed.ports import free_port

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def test__request__is_left_and_fetched__by_curl_python_and_a_browser(reader, tmp_path):
    require_programs(str(CADDY), "curl")
    copy_example(tmp_path)
    app, start = tmp_path / "app", "quaestor cluster --detach"
    type_in(reader, f"cd app && PATH=$PATH:{CADDY.parent} && export XDG_CONFIG_HOME=$PWD XDG_DATA_HOME=$PWD")
    ports = {port: str(free_port()) for port in ("8000", "8080")}
    edits = "; ".join(f"s/{old}\\b/{new}/" for old, new in (QUICKER | {"5150": free_port()}).items())
    given = ports | {"pip install": "true", start: f"sed -i '{edits}' *.yml && {start}"}
    given["--count 2"] = f"--count 2 --port {ports['8000']}"
    first, _, rest = (GUIDES / "slow-requests.md").read_text().partition("## Watch them")
    outputs = dict(follow(first, reader, folder=app, given=given))
    assert json.loads(outputs[f"curl -fsS http://localhost:{ports['8000']}$location"])["error"] is None

    members = [each["pid"] for each in read_status(reader)["members"] if each["member"].startswith("Speech/")]
    with chromium() as browser, browser.new_page() as page:
        load(page, f"http://127.0.0.1:{ports['8080']}/")
        try:
            for pid in members:
                os.kill(pid, signal.SIGSTOP)
            submit = f"curl -fsS -H 'Prefer: respond-async' -d x http://localhost:{ports['8000']}/transcribe"
            type_in(reader, "; ".join([submit] * 3))
            page.get_by_label("Recording").set_input_files(app / "sample.wav")
            expect(page.locator("output")).to_have_text("Number 2 in the queue")
            load(page)
            expect(page.locator("output")).to_have_text("Number 2 in the queue")
        finally:
            for pid in members:
                os.kill(pid, signal.SIGCONT)
        expect(page.locator("output")).to_contain_text("hello world")
    (_, calls), *_ = follow(rest, reader, folder=app, given=given)
    assert "STORED" in calls
