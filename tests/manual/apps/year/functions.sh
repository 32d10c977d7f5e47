# Functions for year.scene. The file $SCENE/receipts/ID has the number and the total of each shop's receipts.

# Moves the clocks of all machines, and of those to come, forward to the next HOUR:MINUTE in UTC.
advance_to() {
    local ahead=$((($(date -u -d "$1" +%s) - $(date -u +%s) + 86400) % 86400)) clock
    echo $(($(cat "$SCENE/offset" 2>/dev/null || echo 0) + ahead)) >"$SCENE/offset"
    for clock in "$SCENE"/*.clock; do
        WATTLE_TEST_CLOCK=$clock set_clock "$(<"$SCENE/offset")"
    done
}

# The project: the example `retail`, with values for each site, and a component that has a secret.
make_project() {
    mkdir -p "$SCENE/receipts" chain/{build,new,payments} && cd chain || return
    tar -C "$REPOSITORY/examples/retail" --exclude target -c app.toml catalogue till office | tar -x
    cp "$FILES"/apps/year/{prices,sites}.csv .
    cat >>app.toml <<'MANIFEST'
window = { cron = "0 2 * * *", for = "3h", zone = { from_site = "zone" } }

[site]
tax = { required = true }
zone = { default = "Europe/Berlin" }

[component.payments]
wasm = "payments/keeper.wasm"
on = { role = "till" }
per = "cell"
MANIFEST
    sed -Ei -e '/^replicas = 3$/d' -e 's/tax-percent = "19"/tax-percent = { from_site = "tax" }/' \
        -e '/^inbox = /a attempts = 2' \
        -e "s|^source = \"(\w+)\".*|&\nbuild = \"cp $GUESTS/retail_\1.wasm ../build/\1.wasm\"|" app.toml
    cp "$GUESTS/keeper.wasm" payments/
    printf n >north.key
    printf password | wattle secret put chain/office password

    # A development binary is too large to copy, so the release is a script that runs it.
    printf '#!/bin/sh\n# wattle release 9.0.0\nexec %s "$@"\n' "$SCENE/bin/wattle" >new/wattle
    chmod +x new/wattle
    wattle component sign new/wattle && wattle component sign payments/keeper.wasm
}

# sell CENTS: sells tea at this till, once it costs that much. No earlier receipt of the shop may be missing.
sell() {
    local shop count total count_before=0 total_before=0
    summary() { curl -s localhost:8080/ | tee "$SCENE/summary"; }
    await "tea $1\$" curl -sS --no-fail -X POST localhost:8080/sell/tea &&
        await '^[a-z0-9-]+ [0-9]+ [0-9]+$' summary || return
    read -r shop count total <"$SCENE/summary"
    [ ! -e "$SCENE/receipts/$shop" ] || read -r _ count_before total_before <"$SCENE/receipts/$shop"
    echo "$shop $count $total" | tee "$SCENE/receipts/$shop"
    ((count > count_before && total >= total_before + $1))
}

# Waits until every sale in this shop's outbox is queued. A bundle carries only those.
sales_are_queued() {
    queued() {
        local rows
        rows=$(wattle store sql chain/shop --csv 'SELECT count(*) FROM wattle_outbox' | tail -n 1)
        [[ $rows =~ ^[0-9]+ ]] || return
        wattle message outbox --here --json | grep -E "\"waiting\": ?$rows\b"
    }
    await '"waiting": ?[1-9]' queued
}

has_no_unbooked_sales() { await '^0' wattle store sql chain/shop --csv 'SELECT count(*) FROM wattle_outbox'; }

# Brings the spreadsheet into the catalogue.
import_prices() { wattle store import chain/catalogue prices.csv --table prices; }

# stock_is right|wrong SITE...: waits for that state. Nothing is ever delivered, so each receipt takes the stock one below zero.
stock_is() {
    local site query="SELECT iif(total(count) = -(SELECT count(*) FROM receipts), 'right', 'wrong') AS stock FROM stock"
    for site in "${@:2}"; do
        await "^$1" wattle store sql chain/shop --site "$site" --csv "$query" || return
    done
}

# Adds a message to the outbox of München that the office can't read.
add_bad_receipt() {
    wattle store sql chain/shop --site München \
        "INSERT INTO wattle_outbox VALUES (NULL, 'by-hand', 1, 'sales', 'cell=munchen', 'sales.munchen', x'ff')"
}

# move_leader SITE: makes the other till the leader of the site's database.
move_leader() {
    local follower
    follower=$(wattle store ls chain --site "$1" | grep -E '^chain/shop .* follower$' | grep -Eo 'munich-1|north-2')
    wattle store mv chain/shop --to "$follower" && echo "$follower"
}

# site_says_left NODE: waits until its site's summary has the news. Between the goodbye and that, the older summary counts.
site_says_left() {
    state() {
        wattle node ls --json | python3 -c 'import json, sys
print([(node["standing"], node["connected"]) for node in json.load(sys.stdin)["nodes"] if node["name"] == sys.argv[1]])' "$1"
    }
    await "'left', False" state "$1"
}

# has_key SITE LENGTH: waits until the site's secret is the one with that length.
has_key() { await "some\(\"$2 " wattle app call chain/payments fingerprint '"card-key"' --site "$1"; }

# has_replicas SITE COUNT: waits until the site's database has that many replicas that lack no write.
has_replicas() {
    count() { wattle store ls chain --site "$1" | grep -Ec '^chain/shop .* (leader|follower|tiebreaker)$'; }
    await "^$2\$" count "$1"
}

# Waits until the books equal the receipts, and neither `status` nor `doctor` has a warning. The only exception needs
# action: a shop with one till needs a second for its other replica.
all_is_well() {
    warnings() {
        wattle status chain 2>&1 | sed -En '/^SITE /,/^$/p; /^warnings/,/^$/p' |
            grep -Ev '^(SITE |$)|^[^ ]+ +(serving|offline) +[0-9]' |
            grep -Ev '^[^ ]+ +serving \(!\) .* 0 +chain/shop has 1 of 2 replicas: it needs more machines$' && return
        wattle doctor && echo none
    }
    all_is_booked && await '^none$' warnings
}

all_is_booked() {
    difference() { curl -u office:password -s localhost:8080/office | diff - <(cat "$SCENE"/receipts/*) && echo equal; }
    await '^equal$' difference
}

start_alertmanager() {
    echo "http://$MY_ADDRESS:9090/api/v2/alerts" >"$SCENE/webhook" && touch "$SCENE/alerts" || return
    (python3 "$FILES/apps/year/alertmanager.py" >alertmanager.log 2>&1 &)
    await '^OK' curl -s localhost:9093/-/ready
}

# The next functions do nothing in a year without an Alertmanager.
add_webhook() { [ ! -e "$SCENE/webhook" ] || wattle alert add "$(<"$SCENE/webhook")"; }

# alert firing|resolved ID: waits until that is the last news of the problem.
alert() {
    last() { grep -E " $1\$" "$SCENE/alerts" | tail -n 1; }
    [ ! -e "$SCENE/webhook" ] || await "^$1 " last "$2"
}

list_alerts() { cat "$SCENE/alerts"; }

[ ! -e "$SCENE/offset" ] || set_clock "$(<"$SCENE/offset")"
