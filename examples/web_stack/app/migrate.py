"""Applies the scripts in migrations/ that the database has not had yet. Each must be harmless to run twice."""

from shop import RELEASE, database

for file in sorted(RELEASE.glob("migrations/*.lua")):
    if not database.sismember("migrations", file.name):
        database.eval(file.read_text(), 0)
        database.sadd("migrations", file.name)
print(f"the data fit release {RELEASE.name}")
