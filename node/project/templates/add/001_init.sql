-- Replace this table with your own. Once it is deployed, change the schema in new files: 002_NAME.sql and so on.
CREATE TABLE notes (
    id INTEGER PRIMARY KEY,
    text TEXT NOT NULL
);
