-- The shop's copy of the office's price list. A higher revision replaces a lower one.
CREATE TABLE prices (
    item TEXT PRIMARY KEY,
    cents INTEGER NOT NULL,
    revision INTEGER NOT NULL
);

-- A negative count means that a delivery was not recorded. That does not stop a sale.
CREATE TABLE stock (
    item TEXT PRIMARY KEY,
    count INTEGER NOT NULL
);

CREATE TABLE receipts (
    id TEXT PRIMARY KEY DEFAULT (lower(hex(randomblob(12)))),
    day TEXT NOT NULL DEFAULT CURRENT_DATE,
    item TEXT NOT NULL,
    cents INTEGER NOT NULL,
    is_sent INTEGER NOT NULL DEFAULT 0
);
