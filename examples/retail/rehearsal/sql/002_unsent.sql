CREATE INDEX unsent ON receipts (id) WHERE is_sent = 0;
