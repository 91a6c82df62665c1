"""Makes untrusted text fit for a line of a log or a terminal, or for the name of a file."""

MAX_TEXT_CHARS = 200


def escape_unprintable(text: str) -> str:
    """Replace unprintable characters and terminal control codes in a text with backslash escapes."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode("ascii") for each in text)


def make_printable(text: str) -> str:
    """Shorten a stranger's text, and escape what could forge a line of a log or control a terminal."""
    return escape_unprintable(text[:MAX_TEXT_CHARS])[:MAX_TEXT_CHARS]


def make_file_word(text: str) -> str:
    """Return the part of any text that can stand in the name of a file. Different texts may have the same."""
    return "".join(each for each in text if each.isascii() and each.isalnum())[-100:]
