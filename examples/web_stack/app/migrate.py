"""Applies the files in migrations/ that the database does not have yet, each wholly or not at all."""

from shop import RELEASE, open_database

with open_database() as database:
    database.execute("PRAGMA journal_mode = WAL")
    (applied,) = database.execute("PRAGMA user_version").fetchone()
    for number, file in enumerate(sorted(RELEASE.glob("migrations/*.sql"))[applied:], start=applied + 1):
        database.executescript(f"BEGIN IMMEDIATE; {file.read_text()}; PRAGMA user_version = {number}; COMMIT")
        print(f"applied {file.name}")
