"""The page behind a real nginx with the manual's configuration: TLS, a sub-path and basic authentication."""

from __future__ import annotations

import re
import shutil

import pytest
from e2e.page.browser import chromium, confirm, load, open_member, open_view, opened, press
from playwright.sync_api import expect
from support.certificates import Authority
from support.followed_page import BLOCK, replaced
from support.proxies import run_nginx
from testbed.api_cluster import TOKENS
from testbed.cluster import ROOT
from testbed.ports import free_port
from testbed.shop import program, running_shop

NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")

pytestmark = [pytest.mark.long, pytest.mark.skipif(NGINX is None, reason="nginx is not installed; .ci/run installs it")]

NAME, OTHER_NAME = "ops.example.org", "other.example.net"
BLOCKS = BLOCK.findall((ROOT / "docs" / "reference" / "page.md").read_text(encoding="utf-8"))
(SERVER,) = (text for language, text in BLOCKS if language == "nginx")
(URL,) = (found for _, text in BLOCKS for found in re.findall(r'url: "(.+)"', text))
OPTIONS = {"ignore_https_errors": True, "http_credentials": {"username": "ops", "password": "secret"}}


@pytest.fixture(scope="module")
def browser():
    names = f"MAP {NAME} 127.0.0.1, MAP {OTHER_NAME} 127.0.0.1, MAP * ~NOTFOUND"
    with chromium(f"--host-resolver-rules={names}") as found:
        yield found


@pytest.fixture
def proxied(tmp_path):
    """Yield a cluster behind nginx, and the address of its page."""
    port = free_port()
    url = URL.replace(NAME, f"{NAME}:{port}")
    Authority(tmp_path).issue(NAME, file_name="ops")
    (tmp_path / "ops.users").write_text("ops:{PLAIN}secret\n")
    with running_shop(tmp_path, program("Mailer", 1, tmp_path), api=f'url: "{url}"') as shop:
        changes = {"443": f"127.0.0.1:{port}", "/etc/nginx": str(tmp_path), "5180": str(shop.apis[0].port)}
        with run_nginx(NGINX, tmp_path, replaced(SERVER, changes), port):
            yield shop, url


def test__page__works_and_foreign_pages_are_refused(browser, proxied):
    shop, url = proxied
    with opened(browser, url, user=None, **OPTIONS) as page:
        load(page, shop.hosts[0].run("api", "--page").stdout.strip())
        member = open_member(page, "Mailer/1")
        shop.say("Mailer", b"through the proxy\n")
        expect(member.get_by_role("log")).to_contain_text("through the proxy")
        press(member, "Restart")
        confirm(page, "Restart")
        expect(member.locator("#events")).to_contain_text("restarted by")
        expect(open_view(page, "Deploys")).to_contain_text("1: in force")
        # Another cluster below the same name gets no token from this page.
        assert page.evaluate("Object.keys(sessionStorage)") == ["quaestor.token /quaestor/"]
        pid = shop.member("Mailer/1")["pid"]

    with browser.new_context(**OPTIONS) as context:
        page = context.new_page()
        # nginx answers for any name, so this is a foreign page whose name points at the proxy.
        page.goto(url.replace(NAME, OTHER_NAME))
        script = """([url, token]) => fetch(`${url}v1/stop?select=all`, {
          method: "POST", headers: {"Quaestor-Token": token}
        }).then((answer) => answer.status, () => "blocked")"""
        token = TOKENS["deploy-bot"].split()[1]
        assert page.evaluate(script, [url, token]) == "blocked"
        assert page.evaluate(script, ["", token]) in {403, 421}
    assert shop.member("Mailer/1")["pid"] == pid

    with browser.new_context(ignore_https_errors=True) as context:
        direct = url.replace(NAME, "127.0.0.1")
        assert context.request.get(f"{direct}v1/status", headers={"Quaestor-Token": token}).status == 401
