CREATE TABLE readings (
    signal TEXT PRIMARY KEY,
    latest REAL NOT NULL,
    lowest REAL NOT NULL,
    highest REAL NOT NULL,
    -- The time of the latest frame, in microseconds since the Unix epoch.
    at INTEGER NOT NULL
);
