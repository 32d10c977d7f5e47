//! Recognizes files from the SDKs for Spin's own HTTP and Redis triggers, which preceded `wasi:http`.

use std::fmt;

use wasmparser::{Parser, Payload};

/// The handlers of modules from before the component model. Their types are not in the file.
const UNTYPED_HANDLERS: [&str; 2] = ["handle-http-request", "handle-redis-message"];

/// The functions behind those in the Go SDK, which TinyGo exports too.
const GO_HANDLERS: [&str; 2] = ["spin_http_handle_http_request", "spin_redis_handle_redis_message"];

/// The HTTP handler of the last SDKs for Spin 1.
const TYPED_HANDLER: &str = "fermyon:spin/inbound-http";

/// For each language as a module names it: its usual name, and the SDK that replaces the superseded one.
const SUCCESSORS: [(&str, &str, &str); 4] = [
    ("go", "Go", "version 3 (github.com/spinframework/spin-go-sdk/v3)"),
    ("rust", "Rust", "version 2 or later of the crate `spin-sdk`"),
    ("javascript", "JavaScript", "the npm package `@spinframework/spin-sdk`"),
    ("python", "Python", "the package `spin-sdk` and componentize-py"),
];

/// The SDK of a file whose handler nodes don't call.
#[derive(Debug)]
pub(crate) struct SupersededSdk {
    handler: &'static str,
    language: Option<String>,
    version: Option<String>,
    /// Whether the file describes its exports, so that others of them can be called.
    pub(crate) has_types: bool,
}

impl SupersededSdk {
    /// The SDK of a module or component, if it is a superseded one.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        // A component's modules have the same handlers, and the names of the SDK.
        let mut exports = Vec::new();
        for payload in Parser::new(0).parse_all(bytes) {
            if let Payload::ExportSection(section) = payload.ok()? {
                exports.extend(section.into_iter().flatten().map(|export| export.name));
            }
        }
        let after = |prefix: &str| exports.iter().find_map(|name| name.strip_prefix(prefix));
        if after("wasi:http/").is_some() {
            return None;
        }
        let typed = after(TYPED_HANDLER).map(|_| TYPED_HANDLER);
        let untyped = || UNTYPED_HANDLERS.into_iter().find(|handler| exports.contains(handler));
        let version = after("spin-sdk-version-").map(|version| version.replace('-', "."));
        // The published Go SDK lacks the exports that name it.
        let go = || GO_HANDLERS.iter().any(|name| exports.contains(name)).then_some("go");
        Some(Self {
            handler: typed.or_else(untyped)?,
            language: after("spin-sdk-language-").or_else(go).map(Into::into),
            version: version.map(|version| version.escape_default().collect()),
            has_types: typed.is_some(),
        })
    }
}

impl fmt::Display for SupersededSdk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = SUCCESSORS.iter().find(|(name, ..)| self.language.as_deref() == Some(*name));
        let (sdk, successor) = match known {
            Some((_, language, successor)) => (format!("Spin's {language} SDK"), *successor),
            None => ("an SDK for Spin 1".into(), "a current SDK of Spin"),
        };
        let version = self.version.as_ref().map(|version| format!(" {version}"));
        write!(
            f,
            "it was built with {sdk}{}, whose superseded export `{}` nodes don't call. Build it \
             with {successor}, or port it to a project from `wattle new`",
            version.filter(|_| known.is_some()).unwrap_or_default(),
            self.handler
        )
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::componentize;

    /// A module that exports empty functions of these names.
    pub(crate) fn exporting(names: &[&str]) -> Vec<u8> {
        let functions = names.iter().map(|name| format!("(func (export {name:?}))"));
        wat::parse_str(format!("(module {})", functions.collect::<String>())).unwrap()
    }

    #[test]
    fn a_module_of_a_superseded_sdk_is_refused_with_the_name_and_the_successor() {
        let go = ["handle-http-request", "spin-sdk-language-go", "spin-sdk-version-2-2"];
        for (exports, sdk, successor) in [
            (&go[..], "Spin's Go SDK 2.2,", "spin-go-sdk/v3"),
            (&["handle-http-request", "spin_http_handle_http_request"], "Go SDK,", "version 3"),
            (&["handle-redis-message"], "an SDK for Spin 1,", "a current SDK"),
        ] {
            let error = componentize(&exporting(exports), None).unwrap_err().to_string();
            assert!(error.contains(sdk) && error.contains(successor), "{error}");
        }
        assert!(componentize(&exporting(&["spin-sdk-language-go"]), None).is_ok());
    }
}
