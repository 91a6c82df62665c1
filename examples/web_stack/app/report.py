"""The nightly job, which counts the orders and their receipts."""

from shop import RELEASE, open_database

with open_database() as database:
    orders, receipts = database.execute("SELECT count(*), (SELECT count(*) FROM receipts) FROM orders").fetchone()
print(f"release {RELEASE.name}: {orders} orders, {receipts} receipts")
