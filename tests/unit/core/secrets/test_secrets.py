"""Values that may be secrets are masked, and everything else stays readable."""

from __future__ import annotations

import pytest

from quaestor_actors.core.secrets.configuration_masking import is_secret_name, mask_secrets, mask_secrets_in_change

SECRET = (
    *("PASSWORD", "DB_PASS", "dbPassword", "PGPASSWORD", "MYSQL_PWD", "DB_PW", "API_KEY", "apiKey", "SENTRY_DSN"),
    *("AWS_SECRET_ACCESS_KEY", "token", "GITHUB_TOKEN", "BASIC_AUTH", "authorization", "COOKIE", "credentials"),
)
HARMLESS = (
    *("passwordFile", "cookieFile", "privateKeyFile", "TOKEN_PATH", "LOG_LEVEL", "AUTHOR", "PASSAGE", "keyspace"),
    *("HOME", "executablePath", "ports", "KeyValueStore", "max-tokens", "token_ttl"),
)


@pytest.mark.parametrize("name", [*SECRET, *HARMLESS])
def test__name__tells_whether_its_value_may_be_a_secret(name: str) -> None:
    assert is_secret_name(name) == (name in SECRET)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("--password=S --workers 2", "--password=*** --workers 2"),
        ("--db-password S --workers 2", "--db-password *** --workers 2"),
        ("--password 'S S' -v", "--password *** -v"),
        ('--token="S S"S -v', "--token=*** -v"),
        ("--password -S", "--password ***"),
        ("-apiKey S", "-apiKey ***"),
        ("--requirepass S", "--requirepass ***"),
        ("--api-key \\\n S", "--api-key \\\n ***"),
        ("-Dspring.datasource.password=S -jar a.jar", "-Dspring.datasource.password=*** -jar a.jar"),
        ("DB_PASSWORD=S app", "DB_PASSWORD=*** app"),
        ("--header 'Authorization: Bearer S'", "--header 'Authorization: ***"),
        ("Authorization: Bearer S -v", "Authorization: *** *** -v"),
        ("--header Authorization: S", "--header Authorization: ***"),
        ("""--json '{"port": 80, "password": "S"}'""", """--json '{"port": 80, "password": ***"""),
        ("--db 'host=db password=S'", "--db 'host=db password=***"),
        ("-c 'exec app --password S'", "-c 'exec app --password ***"),
        ("--db=postgres://app:S@db:5432/shop", "--db=postgres://app:***@db:5432/shop"),
        ("redis://:S/S@S@cache", "redis://:***@cache"),
        ("https://S@host/feed", "https://***@host/feed"),
        ("https://host/feed?page=2&access_token=S", "https://host/feed?page=2&access_token=***"),
        ("app:S@tcp(db)/shop", "app:***@tcp(db)/shop"),
        ("https://app:S@host/feed?token=S", "https://app:***@host/feed?token=***"),
        ("-a wJalrXUtnFEMIK7MDENGbPxRfiCYEXAMPLE", "-a ***"),
        ("-a 0123456789abcdef0123456789abcdef", "-a ***"),
        ('{"token": "S", "port": 1}', '{"token": *** "port": 1}'),
    ],
)
def test__text__loses_its_secrets(text: str, expected: str) -> None:
    assert mask_secrets(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "-m http.server --bind {HostName} {Port}",
        "--no-auth --workers 2",
        "--password-file /run/secret.txt --private-key-file=own.key --max-tokens 100 --token-ttl 60",
        "--peer http://a1:2380,http://a2:2380 git@github.com:shop/app",
        "--greeting 'it costs 5 \"key points\"' \\",
        "",
        "the token server listens on http://localhost:5161/a",
        "/srv/shop/releases/2026-12-23/Server/bin/run7",
        "shop@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
        "--commit 0123456789abcdef0123456789abcdef01234567",
    ],
)
def test__text_without_secrets__stays_as_it_is(text: str) -> None:
    assert mask_secrets(text) == text


def test__changed_secret__has_another_mask() -> None:
    before, after = mask_secrets_in_change("--token A --url http://u:B@h", "--token C --url http://u:B@i")
    assert before == "--token *** --url http://u:***@h"
    assert after == "--token *** (new) --url http://u:***@i"
