-- +goose NO TRANSACTION
-- +goose Up
CREATE TABLE steps (done text, note text);
INSERT INTO steps (done) VALUES ('a');
-- +goose StatementBegin
UPDATE steps SET done = done || 'b'
-- +goose StatementEnd
UPDATE steps SET done = done || 'c';

-- +goose Down
-- +goose StatementBegin
DROP TABLE steps;
-- +goose StatementEnd
DROP TABLE steps;
