CREATE TABLE receipts (item TEXT, cents INTEGER NOT NULL);
