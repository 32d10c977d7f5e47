-- no-transaction
UPDATE steps SET done = done || 'c';
