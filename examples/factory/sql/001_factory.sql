-- Every site has these tables, and fills the ones that it needs.

CREATE TABLE users (name TEXT PRIMARY KEY, password_hash TEXT NOT NULL);
CREATE TABLE sessions (token_hash TEXT PRIMARY KEY, user TEXT NOT NULL, expires INTEGER NOT NULL);

-- At a plant. Earlier readings are at the office, or wait for it in the outbox.
CREATE TABLE latest (sensor TEXT PRIMARY KEY, celsius REAL NOT NULL, at TEXT NOT NULL);
CREATE TABLE alarms (id INTEGER PRIMARY KEY, sensor TEXT NOT NULL, celsius REAL NOT NULL, acknowledged_by TEXT);
CREATE TABLE recipes (id INTEGER PRIMARY KEY, name TEXT NOT NULL, celsius INTEGER NOT NULL);

-- At the office.
CREATE TABLE readings (plant TEXT NOT NULL, sensor TEXT NOT NULL, celsius REAL NOT NULL, at TEXT NOT NULL);
CREATE TABLE escalations (id INTEGER PRIMARY KEY, plant TEXT NOT NULL, sensor TEXT NOT NULL, celsius REAL NOT NULL, at TEXT NOT NULL);
CREATE TABLE summaries (
    plant TEXT NOT NULL,
    sensor TEXT NOT NULL,
    shift TEXT NOT NULL,
    readings INTEGER NOT NULL,
    total REAL NOT NULL,
    peak REAL NOT NULL,
    reported INTEGER NOT NULL DEFAULT 0, -- the number of readings in the summary that the ERP has
    PRIMARY KEY (plant, sensor, shift)
);
