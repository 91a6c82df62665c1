"""What the commands and the HTTP API share: actions, reports, waiting, queries and views. It imports no click."""
