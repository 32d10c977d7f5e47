//! An example or two for each command, at the end of its help. The tests parse each of them.

/// The examples of a command, such as `mesh init`.
pub(crate) fn of(verb: &str) -> &'static [&'static str] {
    EXAMPLES.iter().find(|(name, _)| *name == verb).map_or(&[], |(_, examples)| examples)
}

const EXAMPLES: &[(&str, &[&str])] = &[
    ("new", &["wattle new hello"]),
    ("add", &["wattle add sql timers", "wattle add kv --component till --provider prices"]),
    ("add component", &["wattle add component analysis --lang python"]),
    ("component build", &["wattle component build"]),
    ("dev", &["wattle dev"]),
    ("test", &["wattle test", "wattle test -- npx playwright test"]),
    ("deploy", &["wattle deploy"]),
    ("up", &["wattle up -d", "wattle up -d --invite TOKEN", "wattle up --http 0.0.0.0:8080"]),
    ("mesh init", &["wattle mesh init --out mesh.key"]),
    ("mesh admit", &["wattle mesh admit NODE --key mesh.key"]),
    ("mesh renew", &["wattle mesh renew NODE --key mesh.key --days 90"]),
    ("mesh renewer", &["wattle mesh renewer NODE --key mesh.key --papers 90d --expires 365d"]),
    ("mesh rotate", &["wattle mesh rotate --key mesh.key --out next.key"]),
    ("invite", &["wattle invite --uses 5 --expires 7d", "wattle invite --labels role=store --qr"]),
    ("site ls", &["wattle site ls"]),
    ("site show", &["wattle site show München"]),
    ("site set", &["wattle site set München tax=19 zone=Europe/Berlin"]),
    ("site unset", &["wattle site unset München tax"]),
    ("site import", &["wattle site import sites.csv"]),
    ("site export", &["wattle site export > sites.csv"]),
    ("site add", &["wattle site add München --machines 2 --labels role=till"]),
    ("site rename", &["wattle site rename north Harbour"]),
    ("site move", &["wattle site move north-2 south"]),
    ("site gateways", &["wattle site gateways --site north"]),
    ("site confirm", &["wattle site confirm north"]),
    (
        "site rebuild",
        &[
            "wattle site rebuild north --machines 2",
            "wattle site rebuild Aurora --stick /media/stick",
        ],
    ),
    ("site close", &["wattle site close north"]),
    ("access revoke", &["wattle access revoke NODE --key mesh.key --reason stolen"]),
    ("access operator new", &["wattle access operator new --out me.key"]),
    (
        "access operator add",
        &["wattle access operator add OPERATOR --name ann --app shop --key mesh.key"],
    ),
    ("access operator accept", &["wattle access operator accept TOKEN --name ann"]),
    ("access operator ls", &["wattle access operator ls"]),
    (
        "access token",
        &["wattle access token --operator-key me.key --for 8h --read-only --out token"],
    ),
    ("node id", &["wattle node id"]),
    (
        "mesh upgrade",
        &[
            "wattle mesh upgrade wattle-x86_64 wattle-aarch64",
            "wattle mesh upgrade new/wattle --site north",
            "wattle mesh upgrade new/wattle --pilot north --window '0 2 * * *' --for 3h",
            "wattle mesh upgrade --now",
        ],
    ),
    ("mesh upgrade status", &["wattle mesh upgrade status"]),
    ("mesh upgrade cancel", &["wattle mesh upgrade cancel"]),
    ("node keep-address", &["wattle node keep-address --data FOLDER"]),
    ("node rotate-key", &["wattle node rotate-key --data FOLDER"]),
    (
        "bundle pack",
        &[
            "wattle bundle pack /media/stick --for ship",
            "wattle bundle pack /media/stick --new-site ship --labels role=till --uses 2",
        ],
    ),
    ("bundle setup", &["wattle bundle setup /media/stick -- --watch-bundles /media"]),
    ("bundle show", &["wattle bundle show /media/stick"]),
    (
        "bundle offline",
        &[
            "wattle bundle offline ship --expect 30d",
            "wattle bundle offline ship --dial --join office.example.com:4747",
        ],
    ),
    ("bundle online", &["wattle bundle online ship"]),
    ("bundle status", &["wattle bundle status"]),
    ("bundle sync", &["wattle bundle sync /media/stick"]),
    ("node backup", &["wattle node backup /mnt/backup/wattle"]),
    ("node restore", &["wattle node restore /mnt/backup/wattle --data FOLDER"]),
    ("access key new", &["wattle access key new --out publisher.key"]),
    ("access key show", &["wattle access key show publisher.key"]),
    ("access key to-age", &["wattle access key to-age operator.key --out operator.identity"]),
    (
        "access publisher add",
        &[
            "wattle access publisher add PUBLISHER --name acme",
            "wattle access publisher add PUBLISHER --name acme --app 'store-*'",
        ],
    ),
    ("access publisher rm", &["wattle access publisher rm acme"]),
    ("access publisher ls", &["wattle access publisher ls"]),
    ("component sign", &["wattle component sign counter.wasm --key publisher.key"]),
    ("component push", &["wattle component push build/web.wasm oci://ghcr.io/acme/web:1.2"]),
    ("component pull", &["wattle component pull oci://ghcr.io/acme/web:1.2 --out web.wasm"]),
    ("component inspect", &["wattle component inspect counter.wasm"]),
    (
        "app import",
        &[
            "wattle app import spin.toml > app.toml",
            "wattle app import .wash/config.yaml > app.toml",
        ],
    ),
    (
        "node ls",
        &[
            "wattle node ls",
            "wattle node ls --cell north",
            "wattle node ls --traffic",
            "wattle node ls --json",
        ],
    ),
    ("doctor", &["wattle doctor", "wattle doctor --report report.txt"]),
    ("mesh https", &["wattle mesh https", "wattle mesh https --domain shops.example"]),
    ("mesh https show", &["wattle mesh https show"]),
    ("mesh https root", &["wattle mesh https root > root.crt"]),
    ("mesh harden", &["wattle mesh harden", "wattle mesh harden --central hq --stop-after 5"]),
    (
        "mesh survive",
        &[
            "wattle mesh survive",
            "wattle mesh survive shop",
            "wattle mesh survive --cut cell=north",
        ],
    ),
    ("ui", &["wattle ui", "wattle ui --print --port 4750"]),
    ("node leave", &["wattle node leave"]),
    ("app apply", &["wattle app apply app.toml", "wattle app apply --if 3 app.toml"]),
    (
        "app plan",
        &["wattle app plan", "wattle app plan app.toml", "wattle app plan --rehearse app.toml"],
    ),
    ("app revert", &["wattle app revert shop", "wattle app revert shop 3"]),
    ("app schema", &["wattle app schema > app.schema.json"]),
    ("app ls", &["wattle app ls", "wattle app ls --json"]),
    (
        "status",
        &["wattle status shop", "wattle status chain --cell north", "wattle status --check"],
    ),
    (
        "alert add",
        &[
            "wattle alert add http://localhost:9093/api/v2/alerts",
            "wattle alert add - --format mattermost --name chat < url.txt",
        ],
    ),
    ("alert ls", &["wattle alert ls"]),
    ("alert rm", &["wattle alert rm chat"]),
    ("alert test", &["wattle alert test chat"]),
    ("alert silence", &["wattle alert silence site-silent/north --until 3d"]),
    ("alert unsilence", &["wattle alert unsilence site-silent/north"]),
    ("app why", &["wattle app why shop/basket", "wattle app why chain/till --cell north"]),
    (
        "app link put",
        &[
            "wattle app link put shop/basket example:shop/pricing shop/sale",
            "wattle app link put shop/basket wasi:keyvalue carts --bucket carts",
        ],
    ),
    ("app link rm", &["wattle app link rm shop/basket example:shop/pricing"]),
    ("app link ls", &["wattle app link ls"]),
    ("app config put", &["wattle app config put shop/basket currency=EUR tax=19"]),
    ("app config rm", &["wattle app config rm shop/basket tax"]),
    ("app config ls", &["wattle app config ls"]),
    (
        "secret put",
        &[
            "wattle secret put shop/basket token < token.txt",
            "wattle secret put chain/till card-key --site München < key.txt",
        ],
    ),
    ("secret rm", &["wattle secret rm shop/basket token"]),
    ("secret ls", &["wattle secret ls"]),
    (
        "store sql",
        &[
            "wattle store sql shop/orders 'SELECT count(*) FROM orders'",
            "wattle store sql chain/shop --cell north --file report.sql --csv",
            "wattle store sql chain/shop --all-sites 'SELECT count(*) FROM receipts'",
        ],
    ),
    (
        "store kv get",
        &[
            "wattle store kv get shop/carts ann",
            "wattle store kv get chain/prices tea --bucket prices --cell north",
        ],
    ),
    (
        "store kv put",
        &[
            "wattle store kv put shop/carts ann tea",
            "wattle store kv put shop/carts bob coffee --ttl 12h",
            "wattle store kv put shop/carts logo --file logo.png",
        ],
    ),
    (
        "store kv ls",
        &["wattle store kv ls shop/carts", "wattle store kv ls shop/carts eu/ --limit 20"],
    ),
    ("store kv rm", &["wattle store kv rm shop/carts ann"]),
    ("store ls", &["wattle store ls", "wattle store ls shop", "wattle store ls --cell north"]),
    ("store mv", &["wattle store mv shop/carts --to K9EhpqYs"]),
    (
        "store copy",
        &[
            "wattle store copy shop/carts shop/cache",
            "wattle store copy shop/carts shop/cache --switch",
        ],
    ),
    ("store assign", &["wattle store assign chain/shop --to till-2"]),
    ("store rm", &["wattle store rm shop/carts"]),
    ("store check", &["wattle store check", "wattle store check shop"]),
    ("store repair", &["wattle store repair shop/carts"]),
    ("store take-over", &["wattle store take-over chain/shop --cell north"]),
    ("store history", &["wattle store history chain/shop --cell north --verify"]),
    ("store conflicts", &["wattle store conflicts chain/prices"]),
    (
        "store import",
        &[
            "wattle store import shop/orders old.sqlite --at-migration 3",
            "wattle store import shop/orders prices.csv --table prices",
        ],
    ),
    (
        "store export",
        &[
            "wattle store export shop/orders orders.sqlite",
            "wattle store export shop/orders prices.csv --table prices",
        ],
    ),
    ("store backup", &["wattle store backup shop/orders orders.bak"]),
    ("store restore", &["wattle store restore orders.bak shop/orders"]),
    (
        "app call",
        &[
            "wattle app call shop/basket total",
            "wattle app call chain/till total --cell north",
            "wattle app call shop/basket add '{sku: \"tea\", quantity: 2}'",
        ],
    ),
    ("app run", &["wattle app run reports/monthly --since 2026-01 < orders.csv"]),
    (
        "message publish",
        &[
            "wattle message publish orders.eu.placed '{\"id\": 7}'",
            "wattle message publish readings --lines --durable < readings.txt",
        ],
    ),
    ("message outbox", &["wattle message outbox", "wattle message outbox --cell north"]),
    ("message outbox parked", &["wattle message outbox parked"]),
    ("message outbox waiting", &["wattle message outbox waiting shop/mailer"]),
    ("message outbox show", &["wattle message outbox show shop/mailer 1769860800000017"]),
    ("message outbox skip", &["wattle message outbox skip shop/mailer 1769860800000017"]),
    (
        "message outbox retry",
        &[
            "wattle message outbox retry shop/mailer",
            "wattle message outbox retry shop/mailer 1769860800000017",
        ],
    ),
    ("message outbox replay", &["wattle message outbox replay chain/reports --since 2d"]),
    ("message outbox move", &["wattle message outbox move chain/books chain/ledger"]),
    ("message outbox dismiss", &["wattle message outbox dismiss chain/books"]),
    (
        "message outbox drop",
        &[
            "wattle message outbox drop shop/mailer",
            "wattle message outbox drop shop/mailer --waiting",
        ],
    ),
    ("app rm", &["wattle app rm shop", "wattle app rm shop --secrets"]),
    ("app history", &["wattle app history shop", "wattle app history config/shop/basket/currency"]),
    (
        "logs",
        &["wattle logs shop -f", "wattle logs shop --cell north", "wattle logs shop/basket -n 20"],
    ),
    ("access audit query", &["wattle access audit query --last 20"]),
    (
        "access audit verify",
        &["wattle access audit verify", "wattle access audit verify --cell ship"],
    ),
    ("access audit export", &["wattle access audit export --out audit.log"]),
    ("node metrics", &["wattle node metrics"]),
    (
        "completions",
        &["wattle completions bash > ~/.local/share/bash-completion/completions/wattle"],
    ),
    ("sim run", &["wattle sim run cut.toml --report cut.html"]),
    ("sim explore", &["wattle sim explore cut.toml --seeds 1000"]),
    ("sim from-mesh", &["wattle sim from-mesh --out mesh.toml"]),
    ("demo", &["wattle demo"]),
];

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};
    use wattle_contracts::id::{NodeId, OperatorKey, PublisherKey};

    use super::*;
    use crate::Cli;

    #[test]
    fn each_verb_has_examples() {
        fn missing(command: &Command, path: &str, found: &mut Vec<String>) {
            for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
                let path = format!("{path} {}", verb.get_name());
                let path = path.trim_start();
                match verb.has_subcommands() && verb.is_subcommand_required_set() {
                    true => missing(verb, path, found),
                    false if of(path).is_empty() => found.push(path.to_owned()),
                    false => missing(verb, path, found),
                }
            }
        }
        let mut found = Vec::new();
        missing(&Cli::command(), "", &mut found);
        assert!(found.is_empty(), "no example in the help of {found:?}");
    }

    #[test]
    fn each_example_is_a_valid_command() {
        let command = Cli::command();
        for (verb, examples) in EXAMPLES {
            for example in *examples {
                assert!(example.starts_with(&format!("wattle {verb}")), "{example}");
                let words = shlex::split(example).unwrap().into_iter();
                let words = words.take_while(|word| word != "<" && word != ">").map(|word| {
                    match word.as_str() {
                        "NODE" => NodeId::from_bytes([7; 32]).to_string(),
                        "OPERATOR" => OperatorKey::from_bytes([7; 32]).to_string(),
                        "PUBLISHER" => PublisherKey::from_bytes([7; 32]).to_string(),
                        _ => word,
                    }
                });
                if let Err(error) = command.clone().try_get_matches_from(words) {
                    panic!("{example}\n{error}");
                }
            }
        }
    }
}
