CREATE INDEX by_day ON receipts (day);
