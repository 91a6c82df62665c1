"""The `quaestor` command: its options, its commands, and their terminal."""
