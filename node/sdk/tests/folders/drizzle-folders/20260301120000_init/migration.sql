CREATE TABLE steps (done text, note text);
INSERT INTO steps (done) VALUES ('a');--> statement-breakpoint
UPDATE steps SET done = done || 'b'
--> statement-breakpoint
UPDATE steps SET done = done || 'c';
