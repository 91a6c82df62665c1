"""The nightly job, which counts the orders and their receipts."""

from shop import RELEASE, database

print(f"release {RELEASE.name}: {database.llen('orders')} orders, {database.xlen('receipts')} receipts")
