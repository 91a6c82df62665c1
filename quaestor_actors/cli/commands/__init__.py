"""The subcommands of `quaestor`, one module for each command or family of related commands."""
