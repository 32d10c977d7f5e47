CREATE TABLE steps (done text, note text);
INSERT INTO steps (done) VALUES ('a');
