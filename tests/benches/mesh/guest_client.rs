//! Components that are the guest `bench-client`, in the app `bench`.

use std::fmt::Write as _;

/// The guest's file name.
pub(crate) const GUEST: &str = "bench_client";

/// An SQL database for benchmarks that don't measure one.
pub(crate) const DATABASE: &str = "
[provider.database]
contract = \"wattle:sql\"
";

const NEWS: &str = "
[provider.news]
contract = \"wattle:messaging\"
subjects = [\"bench.>\"]
";

/// A `bench-client` component.
pub(crate) struct GuestClient<'a> {
    pub(crate) name: &'a str,
    /// The label `role` of its node.
    pub(crate) role: &'a str,
    /// The provider that has its key-value store.
    pub(crate) store: &'a str,
}

/// The manifest of an app with these components. `providers` are their stores and `database`.
pub(crate) fn app(clients: &[GuestClient<'_>], providers: &str) -> String {
    let mut text = format!("app = \"bench\"\n{providers}{NEWS}");
    for GuestClient { name, role, .. } in clients {
        let _ = write!(
            text,
            "\n[component.{name}]\nwasm = \"{GUEST}.wasm\"\non = {{ role = \"{role}\" }}\n\
             limits = {{ reuse = 1000 }}\n"
        );
    }
    for GuestClient { name, store, .. } in clients {
        let links =
            [("wasi:keyvalue", *store), ("wattle:sql", "database"), ("wattle:messaging", "news")];
        for (contract, to) in links {
            let _ = write!(
                text,
                "\n[[link]]\nfrom = \"{name}\"\ncontract = \"{contract}\"\nto = \"{to}\"\n"
            );
        }
    }
    text
}
