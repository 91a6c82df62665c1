"""The translators from other tools' settings to quaestor's, with one module per tool."""
