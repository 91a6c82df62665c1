"""One module for each subcommand of `quaestor`; commands that do the same in several ways share one."""
