-- migrate:up
CREATE TABLE steps (done text, note text);
INSERT INTO steps (done) VALUES ('a');
UPDATE steps SET done = done || 'b'

-- migrate:down
DROP TABLE steps;

-- migrate:up transaction:false
UPDATE steps SET done = done || 'c';

-- migrate:down
