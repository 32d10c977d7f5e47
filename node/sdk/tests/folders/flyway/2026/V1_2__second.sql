UPDATE steps SET done = done || 'b';
