"""Reserves stack space for the frames of Python calls.

CPython keeps the frames of a thread in chunks of 16 KB. A call that begins a new chunk maps memory, and its return
gives it back: 10 µs instead of 40 ns. An actor handles everything some fifty calls deep, where a chunk ends. It would
pay this again and again, at another place after each change of the code.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
ResultT = TypeVar("ResultT")

_FRAME_SIZE_WORDS = 8500
"""The size of a dummy frame that makes CPython allocate a 128 KB chunk for the call stack.

The frame leaves nearly half of the chunk to the calls below it.
"""


def with_large_stack_chunk(function: Callable[P, ResultT]) -> Callable[P, ResultT]:
    """Wrap a function so that its nested calls fit one chunk of CPython's stack, which is faster.

    The chunk holds some hundred calls, and takes no extra memory.
    """

    def call(*args: P.args, **kwargs: P.kwargs) -> ResultT:
        return function(*args, **kwargs)

    call.__code__ = call.__code__.replace(co_stacksize=_FRAME_SIZE_WORDS)
    return call
