//! The list of guests, with their allowed imports and expected exports.

/// One component.
pub(crate) struct Guest {
    /// Its name in `target/guests`.
    pub(crate) file: &'static str,
    pub(crate) source: Source,
    /// Allowed prefixes of the imported interfaces' names.
    pub(crate) may_import: &'static [&'static str],
    /// The interfaces that it exports.
    pub(crate) exports: &'static [&'static str],
}

/// The source of a guest.
pub(crate) enum Source {
    /// The package of this name in `tests/guests` or in an example, with `_` for `-`.
    Rust(&'static str),
    /// The example `counter-c`.
    C,
}

const HTTP: &[&str] = &["wasi:http/incoming-handler@0.2.12"];

/// Benchmarked guests import only the interfaces that they need. The others use the standard library, as users'
/// components do.
pub(crate) const GUESTS: &[Guest] = &[
    Guest {
        file: "adapted.wasm",
        source: Source::Rust("adapted"),
        may_import: &["fermyon:spin/", "wasi:", "wattle:keyvalue/"],
        exports: &["example:adapted/probe@0.1.0"],
    },
    Guest {
        file: "album.wasm",
        source: Source::Rust("album"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "announcer.wasm",
        source: Source::Rust("announcer"),
        may_import: &["wasi:", "wattle:messaging/"],
        exports: &["example:messages/announcer@0.1.0"],
    },
    Guest {
        file: "archivist.wasm",
        source: Source::Rust("archivist"),
        may_import: &["wasi:", "wattle:messaging/"],
        exports: &["wattle:messaging/incoming-handler@0.1.0"],
    },
    Guest {
        file: "basket.wasm",
        source: Source::Rust("basket"),
        may_import: &["example:shop/pricing@", "example:shop/types@", "wasi:"],
        exports: &["example:shop/basket@0.1.0"],
    },
    Guest {
        file: "bench_client.wasm",
        source: Source::Rust("bench_client"),
        may_import: &[
            "wasi:clocks/",
            "wasi:keyvalue/batch@",
            "wasi:keyvalue/store@",
            "wattle:messaging/",
            "wattle:sql/database@",
        ],
        exports: &[
            "wattle:messaging/incoming-handler@0.1.0",
            "wattle:bench/client@0.1.0",
            "wattle:bench/rally@0.1.0",
        ],
    },
    Guest {
        file: "bookkeeper.wasm",
        source: Source::Rust("bookkeeper"),
        may_import: &["fermyon:spin/", "spin:", "wasi:", "wasmcloud:postgres/", "wattle:sql/"],
        exports: &["example:bookkeeper/books@0.1.0"],
    },
    Guest {
        file: "cache.wasm",
        source: Source::Rust("cache"),
        may_import: &["wasi:"],
        exports: &[
            "wasi:keyvalue/store@0.2.0-draft",
            "wasi:keyvalue/atomics@0.2.0-draft",
            "wasi:keyvalue/batch@0.2.0-draft",
        ],
    },
    Guest {
        file: "chat.wasm",
        source: Source::Rust("chat"),
        may_import: &["wasi:", "wattle:websocket/"],
        exports: &["wattle:websocket/handler@0.1.0", "wasi:http/incoming-handler@0.2.12"],
    },
    Guest {
        file: "clerk.wasm",
        source: Source::Rust("clerk"),
        may_import: &["wasi:", "wattle:"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:stores/script@0.1.0"],
    },
    Guest {
        file: "command.wasm",
        source: Source::Rust("command"),
        may_import: &["wasi:"],
        exports: &["wasi:cli/run@0.2.12"],
    },
    Guest {
        file: "counter.wasm",
        source: Source::Rust("counter"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "counter_c.wasm",
        source: Source::C,
        may_import: &["wasi:config/", "wasi:http/", "wasi:io/", "wasi:keyvalue/", "wasi:logging/"],
        exports: HTTP,
    },
    Guest {
        file: "courier.wasm",
        source: Source::Rust("courier"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "dialer.wasm",
        source: Source::Rust("dialer"),
        may_import: &["wasi:", "wattle:messaging/types@"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:clients/client@0.1.0"],
    },
    Guest {
        file: "dialer_async.wasm",
        source: Source::Rust("dialer_async"),
        may_import: &["wasi:"],
        exports: &["wasi:http/handler@0.3.0"],
    },
    Guest {
        file: "diary.wasm",
        source: Source::Rust("diary"),
        may_import: &["wasi:", "wattle:timers/types@"],
        exports: &["wattle:timers/handler@0.1.0", "example:timers/diary@0.1.0"],
    },
    Guest {
        file: "gauges.wasm",
        source: Source::Rust("gauges"),
        may_import: &["wasi:", "wattle:messaging/types@", "wattle:sql/"],
        exports: &["wattle:messaging/incoming-handler@0.1.0"],
    },
    Guest {
        file: "dispatcher.wasm",
        source: Source::Rust("dispatcher"),
        may_import: &["wasi:", "wattle:"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:dispatcher/script@0.1.0"],
    },
    Guest {
        file: "echo.wasm",
        source: Source::Rust("echo"),
        may_import: &[],
        exports: &["wattle:bench/echo@0.1.0"],
    },
    Guest {
        file: "forwarder.wasm",
        source: Source::Rust("forwarder"),
        may_import: &["wasi:"],
        exports: &["wasi:http/handler@0.3.0"],
    },
    Guest {
        file: "grpc.wasm",
        source: Source::Rust("grpc"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "guestbook.wasm",
        source: Source::Rust("guestbook"),
        may_import: &["wasi:", "wattle:sql/database@"],
        exports: &["example:guestbook/book@0.1.0"],
    },
    Guest {
        file: "hello.wasm",
        source: Source::Rust("hello"),
        may_import: &["wasi:http/", "wasi:io/"],
        exports: HTTP,
    },
    Guest {
        file: "inquirer.wasm",
        source: Source::Rust("inquirer"),
        may_import: &["wasi:", "wattle:messaging/types@", "wattle:requests/"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:clients/client@0.1.0"],
    },
    Guest {
        file: "juggler.wasm",
        source: Source::Rust("juggler"),
        // The last two are the types of the cron trigger.
        may_import: &["fermyon:spin", "spin:", "wasi:", "wasmcloud:", "metadata", "error"],
        exports: &["handle-cron-event", "spin:redis/inbound-redis@3.0.0", "test:spin/probe"],
    },
    Guest {
        file: "keeper.wasm",
        source: Source::Rust("keeper"),
        may_import: &["wasi:", "wattle:secrets/store@"],
        exports: &["example:secrets/keeper@0.1.0"],
    },
    Guest {
        file: "ledger.wasm",
        source: Source::Rust("ledger"),
        may_import: &["wasi:", "wattle:messaging/types@"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:messages/ledger@0.1.0"],
    },
    Guest {
        file: "librarian.wasm",
        source: Source::Rust("librarian"),
        may_import: &["wasi:", "wattle:inference/models@"],
        exports: &["example:library/desk@0.1.0"],
    },
    Guest {
        file: "logbook.wasm",
        source: Source::Rust("logbook"),
        may_import: &["wasi:", "wattle:messaging/", "wattle:sql/database@"],
        exports: &[
            "wasi:blobstore/types@0.2.0-draft",
            "wasi:blobstore/container@0.2.0-draft",
            "wasi:blobstore/blobstore@0.2.0-draft",
            "wattle:messaging/producer@0.1.0",
            "wattle:sql/database@0.1.0",
        ],
    },
    Guest {
        file: "misbehave.wasm",
        source: Source::Rust("misbehave"),
        may_import: &["wasi:"],
        exports: &["wattle:bench/misbehave@0.1.0"],
    },
    Guest {
        file: "poller.wasm",
        source: Source::Rust("poller"),
        may_import: &["wasi:", "wattle:sql/"],
        exports: &["wasi:cli/run@0.2.12", "example:stores/script@0.1.0"],
    },
    Guest {
        file: "pricing.wasm",
        source: Source::Rust("pricing"),
        may_import: &["example:shop/types@", "wasi:"],
        exports: &["example:shop/pricing@0.1.0"],
    },
    Guest {
        file: "passthrough.wasm",
        source: Source::Rust("passthrough"),
        may_import: &["wasi:", "wattle:keyvalue/"],
        exports: &[
            "wasi:keyvalue/store@0.2.0-draft2",
            "wasi:keyvalue/atomics@0.2.0-draft2",
            "wasi:keyvalue/batch@0.2.0-draft2",
            "wattle:keyvalue/expiry@0.1.0",
        ],
    },
    Guest {
        file: "relay.wasm",
        source: Source::Rust("relay"),
        may_import: &["wasi:clocks/monotonic-clock@", "wattle:bench/echo@0.1.0"],
        exports: &["wattle:bench/relay@0.1.0"],
    },
    Guest {
        file: "retail_office.wasm",
        source: Source::Rust("retail_office"),
        may_import: &[
            "wasi:",
            "wattle:messaging/delivery@0.2.0",
            "wattle:messaging/types@0.1.0",
            "wattle:secrets/",
            "wattle:sql/",
            "wattle:timers/",
        ],
        exports: &[
            "wasi:http/incoming-handler@0.2.12",
            "wattle:messaging/incoming-handler@0.1.0",
            "wattle:timers/handler@0.1.0",
        ],
    },
    Guest {
        file: "retail_till.wasm",
        source: Source::Rust("retail_till"),
        // The SDK must not add the imports of its other modules.
        may_import: &[
            "wasi:cli/",
            "wasi:clocks/",
            "wasi:config/",
            "wasi:http/types",
            "wasi:io/",
            "wasi:random/",
            // Nodes of 0.3 lack the second version.
            "wattle:messaging/producer@0.1.0",
            "wattle:messaging/types@0.1.0",
            "wattle:sql/",
        ],
        exports: HTTP,
    },
    Guest {
        file: "sdk_checks.wasm",
        source: Source::Rust("sdk_checks"),
        may_import: &["wasi:", "wattle:"],
        exports: &[
            "wasi:http/incoming-handler@0.2.12",
            "wattle:messaging/incoming-handler@0.1.0",
            "wattle:timers/handler@0.1.0",
            "wattle:websocket/handler@0.1.0",
        ],
    },
    Guest {
        file: "shelf.wasm",
        source: Source::Rust("shelf"),
        may_import: &["wasi:"],
        exports: &[
            "wasi:io/streams@0.2.12",
            "wasi:blobstore/types@0.2.0-draft",
            "wasi:blobstore/container@0.2.0-draft",
            "wasi:blobstore/blobstore@0.2.0-draft",
        ],
    },
    Guest {
        file: "streamer.wasm",
        source: Source::Rust("streamer"),
        may_import: &["wasi:http/", "wasi:io/"],
        exports: HTTP,
    },
    Guest {
        file: "switchboard.wasm",
        source: Source::Rust("switchboard"),
        may_import: &["wasi:clocks/", "wasi:io/", "wattle:websocket/"],
        exports: &["wattle:websocket/handler@0.1.0"],
    },
    Guest {
        file: "teller.wasm",
        source: Source::Rust("teller"),
        may_import: &["wasi:", "wattle:sql/database@"],
        exports: HTTP,
    },
    Guest {
        file: "till.wasm",
        source: Source::Rust("till"),
        may_import: &["wasi:", "wattle:messaging/types@"],
        exports: &["wasi:http/incoming-handler@0.2.12", "wattle:messaging/incoming-handler@0.1.0"],
    },
];
