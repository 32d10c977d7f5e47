//! The two tiers of `cargo xtask test`: the checks of every change, and those that only `--all` adds.

/// The tests that run only with `--all`: for each test program, parts of their names.
///
/// They build projects in other languages, or need a third-party server. All of them are compiled and linted in both tiers.
const ONLY_WITH_ALL: &[(&str, &[&str])] = &[
    ("node/backends --lib", &["nats::tests::"]),
    (
        "tests/providers --lib",
        &[
            "amqp_heals",
            "garage",
            "messaging::",
            "mqtt_heals",
            "nats",
            "postgres",
            "redis",
            "s3_heals",
        ],
    ),
    (
        "tests --test nodes",
        &[
            // Other languages.
            "_in_c_",
            "_in_go_",
            "factory::",
            "projects_in_python",
            "python_sdk",
            "script_",
            "service_in_python",
            // External servers.
            "_and_modbus",
            "a_pushed_component",
            "a_real_collector",
            "broker",
            "cross_nats",
            "each_incident_of_the_year",
            "garage",
            "grpc::",
            "health_follows_the_server",
            "messages_go_through_a_process",
            "redis",
        ],
    ),
];

/// The extent of a test run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// The checks that every change must pass.
    EveryChange,
    /// Also packaging, other languages, external servers and the build without features.
    All,
}

impl Tier {
    /// Parts of the names of the tests that `program` leaves out in this tier.
    pub(crate) fn left_out(self, program: &str) -> &'static [&'static str] {
        let entry = ONLY_WITH_ALL.iter().find(|(name, _)| *name == program);
        match (self, entry) {
            (Self::EveryChange, Some((_, tests))) => tests,
            _ => &[],
        }
    }
}
