"""The types of the JSON documents that `-o json`, `-o yaml` and the HTTP API write.

docs/schemas explains their fields.

Import these modules only under `TYPE_CHECKING`, and write a document as a dict literal: mypy then checks its keys, and
no command takes longer to start. The literal decides the order of the keys. Times are text, from `format_timestamp`.
"""
