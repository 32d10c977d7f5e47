# Functions for the scenes that include shop.scene.

north() { wattle store sql chain/shop --cell north --csv "$1"; }

sell() { north "INSERT INTO receipts (item) VALUES ('$1')"; }

# await_sold ITEMS: waits until the shop has exactly these receipts.
await_sold() { await "^$1\s*$" north "SELECT group_concat(item, ' ') FROM receipts"; }

# open_shop MANIFEST: applies the app, and sells tea.
open_shop() {
    wattle app apply "$FILES/apps/shop/$1.toml" &&
        await '^1' north 'SELECT 1' &&
        north 'CREATE TABLE receipts (item TEXT, day TEXT DEFAULT CURRENT_DATE)' &&
        sell tea
}

# Counts the replicas that work, and lack no write.
current_replicas() { wattle store ls chain | grep -Ec '^chain/shop .* (leader|follower|tiebreaker)$'; }
