CREATE TABLE steps (done text, note text);
INSERT INTO steps (done) VALUES ('a');
UPDATE steps SET done = done || 'b';
