"""Keeps untrusted text on its line, in a log or on a terminal."""


def escape_unprintable(text: str) -> str:
    """Replace unprintable characters and terminal control codes in a text with backslash escapes."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode("ascii") for each in text)
