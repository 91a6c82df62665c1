"""The checks of `quaestor doctor`; they change nothing."""
