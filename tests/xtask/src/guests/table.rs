//! Which guests there are, and what each may ask of its host.

/// One component.
pub(crate) struct Guest {
    /// Its name in `target/guests`.
    pub(crate) file: &'static str,
    pub(crate) made_by: MadeBy,
    /// How the name of each interface that it imports must begin.
    pub(crate) may_import: &'static [&'static str],
    /// The interfaces that it exports.
    pub(crate) exports: &'static [&'static str],
}

/// Where the source is.
pub(crate) enum MadeBy {
    /// The package of this name in the guests' workspace, with `_` for `-`.
    Rust(&'static str),
    /// The folder `counter-c`.
    C,
}

const HTTP: &[&str] = &["wasi:http/incoming-handler@0.2.12"];

/// The guests that are measured import nothing that they don't need; the others stand on the standard library, as
/// people's components do.
pub(crate) const GUESTS: &[Guest] = &[
    Guest {
        file: "adapted.wasm",
        made_by: MadeBy::Rust("adapted"),
        may_import: &["fermyon:spin/", "wasi:"],
        exports: &["example:adapted/probe@0.1.0"],
    },
    Guest {
        file: "album.wasm",
        made_by: MadeBy::Rust("album"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "announcer.wasm",
        made_by: MadeBy::Rust("announcer"),
        may_import: &["wasi:", "wattle:messaging/"],
        exports: &["example:messages/announcer@0.1.0"],
    },
    Guest {
        file: "basket.wasm",
        made_by: MadeBy::Rust("basket"),
        may_import: &["example:shop/pricing@", "example:shop/types@", "wasi:"],
        exports: &["example:shop/basket@0.1.0"],
    },
    Guest {
        file: "bench_client.wasm",
        made_by: MadeBy::Rust("bench_client"),
        may_import: &[
            "wasi:clocks/",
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
        file: "cache.wasm",
        made_by: MadeBy::Rust("cache"),
        may_import: &["wasi:"],
        exports: &[
            "wasi:keyvalue/store@0.2.0-draft",
            "wasi:keyvalue/atomics@0.2.0-draft",
            "wasi:keyvalue/batch@0.2.0-draft",
        ],
    },
    Guest {
        file: "command.wasm",
        made_by: MadeBy::Rust("command"),
        may_import: &["wasi:"],
        exports: &["wasi:cli/run@0.2.0"],
    },
    Guest {
        file: "counter.wasm",
        made_by: MadeBy::Rust("counter"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "counter_c.wasm",
        made_by: MadeBy::C,
        may_import: &["wasi:config/", "wasi:http/", "wasi:io/", "wasi:keyvalue/", "wasi:logging/"],
        exports: HTTP,
    },
    Guest {
        file: "courier.wasm",
        made_by: MadeBy::Rust("courier"),
        may_import: &["wasi:"],
        exports: HTTP,
    },
    Guest {
        file: "diary.wasm",
        made_by: MadeBy::Rust("diary"),
        may_import: &["wasi:", "wattle:timers/types@"],
        exports: &["wattle:timers/handler@0.1.0", "example:timers/diary@0.1.0"],
    },
    Guest {
        file: "echo.wasm",
        made_by: MadeBy::Rust("echo"),
        may_import: &[],
        exports: &["wattle:bench/echo@0.1.0"],
    },
    Guest {
        file: "forwarder.wasm",
        made_by: MadeBy::Rust("forwarder"),
        may_import: &["wasi:"],
        exports: &["wasi:http/handler@0.3.0"],
    },
    Guest {
        file: "guestbook.wasm",
        made_by: MadeBy::Rust("guestbook"),
        may_import: &["wasi:", "wattle:sql/database@"],
        exports: &["example:guestbook/book@0.1.0"],
    },
    Guest {
        file: "hello.wasm",
        made_by: MadeBy::Rust("hello"),
        may_import: &["wasi:http/", "wasi:io/"],
        exports: HTTP,
    },
    Guest {
        file: "keeper.wasm",
        made_by: MadeBy::Rust("keeper"),
        may_import: &["wasi:", "wattle:secrets/store@"],
        exports: &["example:secrets/keeper@0.1.0"],
    },
    Guest {
        file: "ledger.wasm",
        made_by: MadeBy::Rust("ledger"),
        may_import: &["wasi:", "wattle:messaging/types@"],
        exports: &["wattle:messaging/incoming-handler@0.1.0", "example:messages/ledger@0.1.0"],
    },
    Guest {
        file: "librarian.wasm",
        made_by: MadeBy::Rust("librarian"),
        may_import: &["wasi:", "wattle:inference/models@"],
        exports: &["example:library/desk@0.1.0"],
    },
    Guest {
        file: "logbook.wasm",
        made_by: MadeBy::Rust("logbook"),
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
        made_by: MadeBy::Rust("misbehave"),
        may_import: &["wasi:"],
        exports: &["wattle:bench/misbehave@0.1.0"],
    },
    Guest {
        file: "pricing.wasm",
        made_by: MadeBy::Rust("pricing"),
        may_import: &["example:shop/types@", "wasi:"],
        exports: &["example:shop/pricing@0.1.0"],
    },
    Guest {
        file: "relay.wasm",
        made_by: MadeBy::Rust("relay"),
        may_import: &["wasi:clocks/monotonic-clock@", "wattle:bench/echo@0.1.0"],
        exports: &["wattle:bench/relay@0.1.0"],
    },
    Guest {
        file: "shelf.wasm",
        made_by: MadeBy::Rust("shelf"),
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
        made_by: MadeBy::Rust("streamer"),
        may_import: &["wasi:http/", "wasi:io/"],
        exports: HTTP,
    },
    Guest {
        file: "till.wasm",
        made_by: MadeBy::Rust("till"),
        may_import: &["wasi:", "wattle:messaging/types@"],
        exports: &["wasi:http/incoming-handler@0.2.12", "wattle:messaging/incoming-handler@0.1.0"],
    },
];
