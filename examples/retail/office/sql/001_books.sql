CREATE TABLE prices (
    item TEXT PRIMARY KEY,
    cents INTEGER NOT NULL CHECK (cents >= 0),
    revision INTEGER NOT NULL DEFAULT 1
);

-- The receipt's id is the key, so a sale that arrives twice is booked once.
CREATE TABLE sales (
    receipt TEXT PRIMARY KEY,
    shop TEXT NOT NULL,
    day TEXT NOT NULL,
    item TEXT NOT NULL,
    cents INTEGER NOT NULL
);

CREATE TABLE daily_totals (
    day TEXT NOT NULL,
    shop TEXT NOT NULL,
    cents INTEGER NOT NULL,
    PRIMARY KEY (day, shop)
);
