//! An example or two for each command, at the end of its help. The tests parse each of them.

/// The examples of a command, such as `mesh init`.
pub(crate) fn of(verb: &str) -> &'static [&'static str] {
    EXAMPLES.iter().find(|(name, _)| *name == verb).map_or(&[], |(_, examples)| examples)
}

const EXAMPLES: &[(&str, &[&str])] = &[
    ("new", &["wattle new hello"]),
    ("add", &["wattle add sql timers", "wattle add kv --component till --provider prices"]),
    ("build", &["wattle build"]),
    ("dev", &["wattle dev"]),
    ("deploy", &["wattle deploy"]),
    ("up", &["wattle up -d", "wattle up -d --invite TOKEN", "wattle up --http 0.0.0.0:8080"]),
    ("mesh init", &["wattle mesh init --out mesh.key"]),
    ("mesh admit", &["wattle mesh admit NODE --key mesh.key"]),
    ("mesh renew", &["wattle mesh renew NODE --key mesh.key --days 90"]),
    ("mesh renewer", &["wattle mesh renewer NODE --key mesh.key --papers 90d --expires 365d"]),
    ("mesh rotate", &["wattle mesh rotate --key mesh.key --out next.key"]),
    ("invite", &["wattle invite --uses 5 --expires 7d", "wattle invite --labels role=store --qr"]),
    ("revoke", &["wattle revoke NODE --key mesh.key --reason stolen"]),
    ("operator new", &["wattle operator new --out me.key"]),
    ("operator add", &["wattle operator add OPERATOR --name ann --app shop --key mesh.key"]),
    ("operator accept", &["wattle operator accept TOKEN --name ann"]),
    ("operator ls", &["wattle operator ls"]),
    ("token", &["wattle token --operator-key me.key --for 8h --read-only --out token"]),
    ("id", &["wattle id"]),
    (
        "upgrade",
        &["wattle upgrade wattle-x86_64 wattle-aarch64", "wattle upgrade new/wattle --cell north"],
    ),
    ("upgrade status", &["wattle upgrade status"]),
    ("upgrade cancel", &["wattle upgrade cancel"]),
    ("rotate-key", &["wattle rotate-key --data FOLDER"]),
    (
        "bundle pack",
        &[
            "wattle bundle pack /media/stick --for ship",
            "wattle bundle pack /media/stick --new-site ship --labels role=till --uses 2",
        ],
    ),
    ("bundle setup", &["wattle bundle setup /media/stick -- --watch-bundles /media"]),
    ("bundle show", &["wattle bundle show /media/stick"]),
    ("bundle offline", &["wattle bundle offline ship --expect 30d"]),
    ("bundle online", &["wattle bundle online ship"]),
    ("bundle status", &["wattle bundle status"]),
    ("bundle sync", &["wattle bundle sync /media/stick"]),
    ("backup", &["wattle backup /mnt/backup/wattle"]),
    ("restore", &["wattle restore /mnt/backup/wattle --data FOLDER"]),
    ("key new", &["wattle key new --out publisher.key"]),
    ("key show", &["wattle key show publisher.key"]),
    (
        "publisher add",
        &[
            "wattle publisher add PUBLISHER --name acme",
            "wattle publisher add PUBLISHER --name acme --app 'store-*'",
        ],
    ),
    ("publisher rm", &["wattle publisher rm acme"]),
    ("publisher ls", &["wattle publisher ls"]),
    ("sign", &["wattle sign counter.wasm --key publisher.key"]),
    ("push", &["wattle push build/web.wasm oci://ghcr.io/acme/web:1.2"]),
    ("pull", &["wattle pull oci://ghcr.io/acme/web:1.2 --out web.wasm"]),
    ("inspect", &["wattle inspect counter.wasm"]),
    (
        "import",
        &["wattle import spin.toml > app.toml", "wattle import .wash/config.yaml > app.toml"],
    ),
    (
        "nodes",
        &[
            "wattle nodes",
            "wattle nodes --cell north",
            "wattle nodes --traffic",
            "wattle nodes --json",
        ],
    ),
    ("doctor", &["wattle doctor", "wattle doctor --report report.txt"]),
    ("survive", &["wattle survive", "wattle survive shop", "wattle survive --cut cell=north"]),
    ("ui", &["wattle ui", "wattle ui --print --port 4750"]),
    ("leave", &["wattle leave"]),
    ("apply", &["wattle apply app.toml", "wattle apply --if 3 app.toml"]),
    ("plan", &["wattle plan", "wattle plan app.toml", "wattle plan --rehearse app.toml"]),
    ("revert", &["wattle revert shop", "wattle revert shop 3"]),
    ("apps", &["wattle apps", "wattle apps --json"]),
    ("status", &["wattle status shop", "wattle status chain --cell north", "wattle status"]),
    ("why", &["wattle why shop/basket", "wattle why chain/till --cell north"]),
    (
        "link put",
        &[
            "wattle link put shop/basket example:shop/pricing shop/sale",
            "wattle link put shop/basket wasi:keyvalue carts --bucket carts",
        ],
    ),
    ("link rm", &["wattle link rm shop/basket example:shop/pricing"]),
    ("link ls", &["wattle link ls"]),
    ("config put", &["wattle config put shop/basket currency=EUR tax=19"]),
    ("config rm", &["wattle config rm shop/basket tax"]),
    ("config ls", &["wattle config ls"]),
    ("secret put", &["wattle secret put shop/basket token < token.txt"]),
    ("secret rm", &["wattle secret rm shop/basket token"]),
    ("secret ls", &["wattle secret ls"]),
    (
        "sql",
        &[
            "wattle sql shop/orders 'SELECT count(*) FROM orders'",
            "wattle sql chain/shop --cell north --file report.sql --csv",
        ],
    ),
    (
        "kv get",
        &[
            "wattle kv get shop/carts ann",
            "wattle kv get chain/prices tea --bucket prices --cell north",
        ],
    ),
    (
        "kv put",
        &[
            "wattle kv put shop/carts ann tea",
            "wattle kv put shop/carts bob coffee --ttl 12h",
            "wattle kv put shop/carts logo --file logo.png",
        ],
    ),
    ("kv ls", &["wattle kv ls shop/carts", "wattle kv ls shop/carts eu/ --limit 20"]),
    ("kv rm", &["wattle kv rm shop/carts ann"]),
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
    ("store conflicts", &["wattle store conflicts chain/prices"]),
    ("store backup", &["wattle store backup shop/orders orders.bak"]),
    ("store restore", &["wattle store restore orders.bak shop/orders"]),
    (
        "call",
        &[
            "wattle call shop/basket total",
            "wattle call chain/till total --cell north",
            "wattle call shop/basket add '{sku: \"tea\", quantity: 2}'",
        ],
    ),
    ("run", &["wattle run reports/monthly --since 2026-01 < orders.csv"]),
    (
        "publish",
        &[
            "wattle publish orders.eu.placed '{\"id\": 7}'",
            "wattle publish readings --lines --durable < readings.txt",
        ],
    ),
    ("outbox", &["wattle outbox", "wattle outbox --cell north"]),
    ("outbox parked", &["wattle outbox parked"]),
    ("outbox retry", &["wattle outbox retry shop/mailer"]),
    (
        "outbox drop",
        &["wattle outbox drop shop/mailer", "wattle outbox drop shop/mailer --waiting"],
    ),
    ("rm", &["wattle rm shop", "wattle rm shop --secrets"]),
    ("history", &["wattle history shop", "wattle history config/shop/basket/currency"]),
    (
        "logs",
        &["wattle logs shop -f", "wattle logs shop --cell north", "wattle logs shop/basket -n 20"],
    ),
    ("audit query", &["wattle audit query --last 20"]),
    ("audit verify", &["wattle audit verify", "wattle audit verify --cell ship"]),
    ("audit export", &["wattle audit export --out audit.log"]),
    ("metrics", &["wattle metrics"]),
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

    /// Splits a line into words as a shell does, up to the first redirection. Only quotes are supported.
    fn words(line: &str) -> Vec<String> {
        let line = line.split(" < ").next().and_then(|line| line.split(" > ").next()).unwrap();
        let mut words = vec![String::new()];
        let mut quoted = false;
        for c in line.chars() {
            match c {
                '\'' => quoted = !quoted,
                ' ' if !quoted => words.push(String::new()),
                _ => words.last_mut().unwrap().push(c),
            }
        }
        words
    }

    #[test]
    fn each_example_is_a_valid_command() {
        let command = Cli::command();
        for (verb, examples) in EXAMPLES {
            for example in *examples {
                assert!(example.starts_with(&format!("wattle {verb}")), "{example}");
                let words = words(example).into_iter().map(|word| match word.as_str() {
                    "NODE" => NodeId::from_bytes([7; 32]).to_string(),
                    "OPERATOR" => OperatorKey::from_bytes([7; 32]).to_string(),
                    "PUBLISHER" => PublisherKey::from_bytes([7; 32]).to_string(),
                    _ => word,
                });
                if let Err(error) = command.clone().try_get_matches_from(words) {
                    panic!("{example}\n{error}");
                }
            }
        }
    }
}
