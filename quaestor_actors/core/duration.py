"""Formats durations for people to read, such as `3m12s`."""

from __future__ import annotations


def format_duration(seconds: float, *, in_sentence: bool = False) -> str:
    """Format a duration in its two largest units, such as `3m12s`.

    Tables show `9s`, `3m12s` or `2d4h`. With `in_sentence`, the form is `9.2 s` or `3 min 12 s`.
    """
    seconds = max(0.0, seconds)
    if seconds < 60:  # noqa: PLR2004 - a minute
        return f"{seconds:.{2 if seconds < 1 else 1}f} s" if in_sentence else f"{int(seconds)}s"
    minutes, rest = divmod(round(seconds) if in_sentence else int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    if in_sentence:
        return f"{hours} h {minutes} min" if hours else f"{minutes} min {rest} s"
    days, hours = divmod(hours, 24)
    if days:
        return f"{days}d{hours}h"
    return f"{hours}h{minutes:02d}m" if hours else f"{minutes}m{rest:02d}s"
