"""What all programs of the shop share: the database, and the name of the release."""

import hmac
import os
from pathlib import Path
from urllib.parse import quote

from redis import Redis

RELEASE = Path(__file__).resolve().parent

# redis-cli reads its password from the same variable.
_PASSWORD = quote(os.environ.get("REDISCLI_AUTH", ""), safe="")
REDIS_URL = f"redis://:{_PASSWORD}@{os.environ.get('REDIS_HOST', '127.0.0.1')}:6380"

database = Redis.from_url(REDIS_URL)


def sign(text: str) -> str:
    """Return the signature of a text, made with the secret key."""
    return hmac.new(os.environ["SIGNING_KEY"].encode(), text.encode(), "sha256").hexdigest()[:16]
