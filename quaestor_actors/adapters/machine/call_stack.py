"""Speeds up deeply nested Python calls by reserving their stack space in advance.

CPython keeps a thread's call frames in chunks of 16 KB. A call that needs a new chunk maps memory, and unmaps it when
it returns, which takes 10 µs instead of 40 ns. An actor handles its messages about fifty calls deep, just where a chunk
ends. So it would pay this cost again and again, in a different function after each change of the code.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import ParamSpec, TypeVar

ParamsT = ParamSpec("ParamsT")
ResultT = TypeVar("ResultT")

_PADDING_FRAME_SIZE_WORDS = 8500
"""The size of an oversized call frame, which forces CPython to allocate 128 KB of call stack at once.

Nearly half of that space remains free for the frames of nested calls.
"""


def with_preallocated_call_stack(function: Callable[ParamsT, ResultT]) -> Callable[ParamsT, ResultT]:
    """Wrap a function so that it runs with preallocated stack space, which makes nested calls faster.

    CPython then need not allocate and free stack memory for them. The space is enough for a few hundred nested calls,
    and takes no extra memory.
    """

    def call(*args: ParamsT.args, **kwargs: ParamsT.kwargs) -> ResultT:
        return function(*args, **kwargs)

    call.__code__ = call.__code__.replace(co_stacksize=_PADDING_FRAME_SIZE_WORDS)
    return call
