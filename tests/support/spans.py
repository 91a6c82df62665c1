"""The times in which a fault of a model excuses something."""

import math


class Spans:
    def __init__(self):
        self._spans = []

    def add(self, begin, end):
        self._spans.append((begin, end))

    def touch(self, begin, end=None):
        return any(first <= (end or begin) and begin <= last for first, last in self._spans)

    @property
    def end(self):
        return max((last for _, last in self._spans), default=-math.inf)
