CREATE TABLE old_notes (id INTEGER);
