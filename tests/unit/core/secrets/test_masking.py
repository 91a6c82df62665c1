"""Known secrets are masked in a program's output, however it writes them. All else stays readable."""

from __future__ import annotations

import base64
import html
import json
import shlex
import time
from urllib.parse import quote, quote_plus

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quaestor_actors.core.secrets.masking import SecretMasker, mask_secrets
from quaestor_actors.core.secrets.secret_values import select_secrets

SECRETS = ("Tr0ub4dor\\x9-Kq", "a b/c+d&e<f>'g\"h%41$i!~*(z", "Pässwört-€-😀-\u00a0-9", "tab\there  and\\nthere")


def as_go(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).translate({ord(each): f"\\u{ord(each):04x}" for each in "<>&"})[1:-1]


ENCODINGS = {
    "plain": str,
    "JSON of Python": lambda text: json.dumps(text)[1:-1],
    "JSON of Node": lambda text: json.dumps(text, ensure_ascii=False)[1:-1],
    "JSON of PHP": lambda text: json.dumps(text)[1:-1].replace("/", "\\/"),
    "JSON of Go": as_go,
    "JSON in JSON": lambda text: json.dumps(json.dumps(text)[1:-1])[1:-1],
    "repr": lambda text: repr(text)[1:-1],
    "ascii": lambda text: ascii(text)[1:-1],
    "repr of bytes": lambda text: repr(text.encode())[2:-1],
    "repr in JSON": lambda text: json.dumps(repr(text)[1:-1])[1:-1],
    "URL": quote,
    "URL of JavaScript": lambda text: quote(text, safe="!*'()"),
    "URL twice": lambda text: quote(quote(text, safe="")),
    "URL in lower case": lambda text: "".join(f"%{byte:02x}" for byte in text.encode()),
    "form": quote_plus,
    "shlex": lambda text: shlex.quote(text)[1:-1],
    "sh -x": lambda text: text.replace("'", "'\\''"),
    "printf %q": lambda text: "".join(each if each.isalnum() or not each.isascii() else f"\\{each}" for each in text),
    "SQL": lambda text: text.replace("'", "''"),
    "HTML": html.escape,
    "XML": lambda text: html.escape(text).replace("&#x27;", "&apos;").encode("ascii", "xmlcharrefreplace").decode(),
    "hex": lambda text: text.encode().hex(),
    "HEX": lambda text: text.encode().hex(" ").upper(),
    "base64": lambda text: base64.b64encode(text.encode()).decode(),
    "base64 for URLs": lambda text: base64.urlsafe_b64encode(text.encode()).decode(),
    "base64 in a URL": lambda text: quote(base64.b64encode(text.encode()), safe=""),
    "cleaned": lambda text: " ".join(text.split()),
    "coloured": lambda text: f"{text[:4]}\x1b[01;31m{text[4:]}",
}


@pytest.mark.parametrize("encoding", ENCODINGS)
def test__encoded_secret__is_masked_and_its_line_stays(encoding):
    for secret in SECRETS:
        line = f"50%25 \\n &lt; [{ENCODINGS[encoding](secret)}] ü\\t"
        assert mask_secrets(line, [secret]) == "50%25 \\n &lt; [***] ü\\t", secret


@pytest.mark.parametrize("user", ["a", "ab", "abc"])
@pytest.mark.parametrize("password", ["hunter2", "hunter22", "hunter222", "admin"])
def test__basic_credentials__keep_no_bit_of_the_password(user, password):
    shown = mask_secrets(base64.b64encode(f"{user}:{password}".encode()).decode(), [password])
    assert shown == base64.b64encode(f"{user}:".encode()).decode()[: 8 * (len(user) + 1) // 6] + "***"


@pytest.mark.parametrize(
    ("value", "part"),
    [
        ("postgres://shop:p%40ss%2Fword@db:5432/shop", "p@ss/word"),
        ("postgres://shop:p%40ss%2Fword@db:5432/shop", "p%40ss%2Fword"),
        ("postgres://shop:p@ss/word@db/shop", "p@ss/word"),
        ("postgres://shop:tulip#garden@db/shop", "tulip"),
        ("redis://:sunshine@cache", "sunshine"),
        ("amqp://a:firstword@one,amqp://b:secondword@two", "secondword"),
        ("https://ghp_16C7e42F292c@github.com/shop", "ghp_16C7e42F292c"),
        ("https://api.test/feed?page=2&access_token=sunshine&x=1", "sunshine"),
        ("https://api.test/feed?k=9f8e7d6c5b4a", "9f8e7d6c5b4a"),
        ("https://hooks.test/services/T000/B000/XyZabcDEFghi", "XyZabcDEFghi"),
        ("https://ntfy.test/my-private-topic", "my-private-topic"),
        ("shop:sunshine@tcp(db:3306)/shop", "sunshine"),
        ("shop:sunshine", "sunshine"),
        ("host=db password='sun shine' user=shop", "sun shine"),
        ("Server=db;User Id=shop;Password=sun shine;", "sun shine"),
        ("Driver={x};PWD={sun;shine}", "sun;shine"),
        ("Driver={x};PWD={sun;}}shine};", "sun;}shine"),
        ("postgres://shop:tulip@garden@db/shop", "garden"),
        ("cache:6380,password=sunshine,ssl=True", "sunshine"),
        ("jdbc:mysql://db/shop?user=shop&password=sunshine", "sunshine"),
        ("-Xmx1g -Ddb.password=sunshine", "sunshine"),
        ("Bearer sunshine", "sunshine"),
        ("Basic c2hvcDpzdW5zaGluZQ==", "sunshine"),
        ("k1AbCdEf9,k2GhIjKl8", "k2GhIjKl8"),
        ("-----BEGIN\r\n  line-of-key\r\nend", "line-of-key"),
        ('{"type": "account", "private_key": "BEGIN\\nline-of-key\\nEND"}', "line-of-key"),
    ],
)
def test__part_of_a_value__is_masked_alone(value, part):
    line = "no login as shop to db:5432 or api.test, type account, with "
    assert mask_secrets(f"{line}<{part}>", select_secrets([("SETTING", value)])) == f"{line}<***>"


@pytest.mark.parametrize(
    ("secrets", "line", "shown"),
    [
        (["horse-battery", "correct-horse-battery-staple"], "a correct-horse-battery-staple b", "a *** b"),
        (["correct-horse", "correct-horse-battery"], "a correct-horse-battery b", "a *** b"),
        (["correct-horse", "horse-battery"], "a correct-horse-battery b", "a *** b"),
        (["abcabcabc"], "abcabcabcabc, abcabcabc", "***, ***"),
        (["correct-horse"], "bad correct-h…", "bad ***"),
        (["correct-horse"], "bad correct-h... (try 2)", "bad *** (try 2)"),
        (["correct-horse"], "bad ='cor...", "bad ='***"),
        (["correct/horse"], "bad correct%2…", "bad ***"),
        (["correct-horse-battery"], "value='correct...battery'", "value='***'"),
        (["correct-horse"], "correct-house... correct", "correct-house... correct"),
        (["tulip<garden\\"], "[tulip&lt;garden\\]", "[***\\]"),
        (["admin"], "admin is no administrator", "*** is no administrator"),
        (["one\ntwo\nsix"], '"one\\ntwo\\nsix" is one', '"***" is one'),
        (["caf\udce9-au-lait"], "caf\ufffd-au-lait, caf\\udce9-au-lait, caf\udce9-au-lait", "***, ***, ***"),
        (["Grüße-1"], "Gr??e-1, Gr????e-1, Gr\ufffde-1, Gr\ufffd\ufffde-1", "***, ***, ***, ***"),
        (["пароль"], "?????? is unreadable", "?????? is unreadable"),
        (["AccountName=shop;AccountKey=Zs5abcDEF1=="], "AccountName is missing", "AccountName is missing"),
        (["1", "true", ""], "1 is true", "1 is true"),
    ],
)
def test__secrets_that_overlap_or_are_cut_or_short__leave_no_rest(secrets, line, shown):
    assert mask_secrets(line, secrets) == shown


def test__base64_in_several_lines__is_masked_in_each():
    secret = "".join(f"{number}x" for number in range(60))
    assert {
        line.rstrip("=")[:3] for line in mask_secrets(base64.encodebytes(secret.encode()).decode(), [secret]).split()
    } == {"***"}


HARMLESS = (
    *("RAILS_ENV=production", "X=production", "X=localhost", "X=127.0.0.1:8080", "PORT=5432", "X=WARNING"),
    *("X=/var/lib/shop", "X=config/shop.yml", "PASSWORD_FILE=/run/secrets/db", "DB_HOST=db1.example.com"),
    *("AWS_REGION=eu-central-1", "DB_NAME=shop_production", "X=redis://cache:6379/0", "X=https://example.com/api/v1"),
    *("X=/tmp/tmp7x3k_9qa/data", "CACHE_HOST=cache.k8s.local"),
    *("X=en_US.UTF-8", "X=Europe/Berlin", "AUTH_ENABLED=true", "X=short", "TOKEN="),
    *("AUTH_MODE=basic", "TOKEN_EXPIRE_MINUTES=300", "TIMEOUT_MS=300000", "X=http://localhost:3000,http://localhost"),
)
DOUBTFUL = (
    *("DB_PASSWORD=production", "DB_PASSWORD=admin", "PIN=1234", "SECRET=/var/lib/shop", "X=sunshine", "X=12345678"),
    *("X=/k3J9xQ2mZp/Ab8", "DB_NAME=k3J9xQ2mZp", "X=https://ntfy.test/topic", "X=redis://:sunshine@cache"),
    *("DB_CONNECTION=shop:sunshine", "AUTH_HEADER=Bearer k3J9xQ2mZp", "X=http://localhost,https://ntfy.test/topic"),
    *(
        "X=/hooks/9f8e7d6c5b4a",
        "DB_USER=shop:sunshine",
        "X=https://example.com?k=v",
        "SLACK_WEBHOOK=https://example.com",
    ),
)


def test__variable__is_a_secret_unless_it_is_plainly_harmless():
    assert [each for each in (*HARMLESS, *DOUBTFUL) if select_secrets([each.partition("=")[::2]])] == list(DOUBTFUL)


@settings(max_examples=100)
@given(st.lists(st.sampled_from([*(bytes([each]) for each in b"\\%&#;'\"uUxd08 .\x1b[m\xff"), b"d83d", b"amp"])))
def test__any_bytes_around_a_secret__stay_as_they_are(pieces):
    around = b"".join(pieces)
    masked = SecretMasker(["correct/horse"]).mask_bytes(b"%s zz correct%%2Fhorse zz %s" % (around, around))
    assert masked == b"%s zz *** zz %s" % (around, around)


@pytest.mark.parametrize("unit", ["correct-", "\\", "%25", "correct...", "correct-horse ", "\x1b[1", "a:", "key="])
def test__long_line_or_value__takes_no_quadratic_time(unit):
    text = unit * (20_000 // len(unit))
    began = time.process_time()
    SecretMasker(["correct-horse"]).mask(text)
    SecretMasker(select_secrets([("X", text)]))
    assert time.process_time() - began < 1.5
