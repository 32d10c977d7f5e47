UPDATE steps SET done = done || 'c';
