-- Prices are without tax.
CREATE TABLE prices (
    item TEXT PRIMARY KEY,
    cents INTEGER NOT NULL CHECK (cents >= 0)
) STRICT;
