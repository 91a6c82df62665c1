CREATE TABLE orders (id INTEGER PRIMARY KEY, item TEXT);
CREATE TABLE receipts (order_id INTEGER, written_by TEXT, signature TEXT);
