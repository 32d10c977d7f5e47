//! The name of a contract: a WIT interface, or all interfaces of a WIT package.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use semver::Version;

use super::{IdError, serde_as_text};

/// The longest text of a contract id, in bytes.
const MAX_CONTRACT: usize = 256;

/// A WIT interface (`wasi:keyvalue/store@0.2.0-draft2`) or a whole package (`wasi:keyvalue`).
/// The version may be left out where an operator names a contract; then any version is meant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContractId(Arc<Parts>);

/// Reference-counted, because every call carries its contract.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Parts {
    namespace: String,
    package: String,
    interface: Option<String>,
    version: Option<Version>,
}

impl ContractId {
    /// An unversioned interface whose name is hard-coded.
    pub fn fixed(namespace: &'static str, package: &'static str, interface: &'static str) -> Self {
        let (namespace, package) = (namespace.into(), package.into());
        Self(Arc::new(Parts {
            namespace,
            package,
            interface: Some(interface.into()),
            version: None,
        }))
    }

    /// An unversioned package whose name is hard-coded.
    pub fn fixed_package(namespace: &'static str, package: &'static str) -> Self {
        let (namespace, package) = (namespace.into(), package.into());
        Self(Arc::new(Parts { namespace, package, interface: None, version: None }))
    }

    /// `wasi` of `wasi:http/types@0.2.3`.
    pub fn namespace(&self) -> &str {
        &self.0.namespace
    }

    /// `http` of `wasi:http/types@0.2.3`.
    pub fn package(&self) -> &str {
        &self.0.package
    }

    /// `types` of `wasi:http/types@0.2.3`; `None` where the whole package is meant.
    pub fn interface(&self) -> Option<&str> {
        self.0.interface.as_deref()
    }

    /// The version, where one is named.
    pub fn version(&self) -> Option<&Version> {
        self.0.version.as_ref()
    }

    /// The same contract, any version.
    pub fn unversioned(&self) -> Self {
        match self.0.version {
            Some(_) => Self(Arc::new(Parts { version: None, ..Parts::clone(&self.0) })),
            None => self.clone(),
        }
    }

    /// Whether `self`, as written in a link or offered by a provider, covers the contract that a
    /// component imports: the packages are equal, the interfaces are equal unless `self` names the
    /// whole package, and the versions are compatible.
    pub fn covers(&self, wanted: &ContractId) -> bool {
        self.0.namespace == wanted.0.namespace
            && self.0.package == wanted.0.package
            && (self.0.interface.is_none() || self.0.interface == wanted.0.interface)
            && match (&self.0.version, &wanted.0.version) {
                (Some(offered), Some(wanted)) => satisfies(offered, wanted),
                _ => true,
            }
    }

    /// Whether a component that exports `self` can serve `import`. Nodes translate between the drafts of `wasi:keyvalue`.
    pub fn serves(&self, import: &ContractId) -> bool {
        self.covers(import) || (import.is_key_value() && self.covers(&import.unversioned()))
    }

    /// The contract of requests to a component, and of the links that grant them.
    pub fn http_handler() -> Self {
        Self::fixed("wasi", "http", "incoming-handler")
    }

    /// Whether it is the interface that handles HTTP requests, in any version of WASI.
    pub fn is_http_handler(&self) -> bool {
        (self.namespace(), self.package()) == ("wasi", "http")
            && matches!(self.interface(), Some("incoming-handler" | "handler"))
    }

    /// Whether it is the interface that sends HTTP requests, in any version of WASI.
    pub fn is_http_client(&self) -> bool {
        (self.namespace(), self.package()) == ("wasi", "http")
            && matches!(self.interface(), Some("outgoing-handler" | "client"))
    }

    /// Whether it belongs to `wasi:keyvalue`, in any version.
    pub fn is_key_value(&self) -> bool {
        (self.namespace(), self.package()) == ("wasi", "keyvalue")
    }

    /// Whether it belongs to `wasi:keyvalue@0.2.0-draft2`, which earlier releases serve only through an adapter.
    pub fn is_key_value_draft2(&self) -> bool {
        self.is_key_value()
            && self.version().is_some_and(|version| version.pre.as_str() == "draft2")
    }
}

/// Whether something offered at one version serves a component built against another, by the
/// component model's rule (semantic versioning): the same major number, or the same minor one
/// below 1.0, or the same patch one below 0.1; a pre-release only itself. Within that track,
/// either may be newer: WIT functions are bound by name and type, and one that is missing is
/// named when the component is bound.
fn satisfies(offered: &Version, wanted: &Version) -> bool {
    if !offered.pre.is_empty() || !wanted.pre.is_empty() {
        return offered == wanted;
    }
    let track = |v: &Version| match (v.major, v.minor) {
        (0, 0) => (0, 0, v.patch),
        (0, minor) => (0, minor, 0),
        (major, _) => (major, 0, 0),
    };
    track(offered) == track(wanted)
}

fn is_label(text: &str) -> bool {
    !text.is_empty()
        && text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

impl FromStr for ContractId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error =
            |why: &str| IdError::new(text, "a contract (namespace:package/interface@version)", why);
        if text.len() > MAX_CONTRACT {
            return Err(error("it has more than 256 characters"));
        }
        let (path, version) = match text.split_once('@') {
            Some((path, version)) => {
                let version = Version::parse(version).map_err(|reason| {
                    error(&format!("its version is not a semantic version: {reason}"))
                })?;
                (path, Some(version))
            }
            None => (text, None),
        };
        let (namespace, rest) = path.split_once(':').ok_or_else(|| error("there is no `:`"))?;
        let (package, interface) = match rest.split_once('/') {
            Some((package, interface)) => (package, Some(interface)),
            None => (rest, None),
        };
        for part in [Some(namespace), Some(package), interface].into_iter().flatten() {
            if !is_label(part) {
                return Err(error(
                    "each part must start with a letter and contain only letters, digits and `-`",
                ));
            }
        }
        Ok(Self(Arc::new(Parts {
            namespace: namespace.into(),
            package: package.into(),
            interface: interface.map(Into::into),
            version,
        })))
    }
}

/// Compares with the text form without allocating it, since this runs on every call.
impl PartialEq<str> for ContractId {
    fn eq(&self, text: &str) -> bool {
        let rest = text
            .strip_prefix(&*self.0.namespace)
            .and_then(|rest| rest.strip_prefix(':'))
            .and_then(|rest| rest.strip_prefix(&*self.0.package));
        let rest = match &self.0.interface {
            Some(interface) => rest
                .and_then(|rest| rest.strip_prefix('/'))
                .and_then(|rest| rest.strip_prefix(&**interface)),
            None => rest,
        };
        match &self.0.version {
            Some(version) => rest
                .and_then(|rest| rest.strip_prefix('@'))
                .is_some_and(|rest| rest == version.to_string()),
            None => rest == Some(""),
        }
    }
}

impl fmt::Display for ContractId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.namespace, self.0.package)?;
        if let Some(interface) = &self.0.interface {
            write!(f, "/{interface}")?;
        }
        if let Some(version) = &self.0.version {
            write!(f, "@{version}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for ContractId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

serde_as_text!(ContractId);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(text: &str) -> ContractId {
        text.parse().unwrap()
    }

    #[test]
    fn a_package_covers_its_interfaces_and_an_interface_only_itself() {
        assert!(id("wasi:keyvalue").covers(&id("wasi:keyvalue/store@0.2.0-draft")));
        assert!(id("wasi:keyvalue/store").covers(&id("wasi:keyvalue/store@0.2.0-draft")));
        assert!(!id("wasi:keyvalue/store").covers(&id("wasi:keyvalue/atomics@0.2.0-draft")));
        assert!(!id("wasi:keyvalue").covers(&id("wasi:http/types@0.2.0")));
    }

    #[test]
    fn versions_are_compatible_within_a_semver_track() {
        let goes = |a: &str, b: &str| id(&format!("a:b/c@{a}")).covers(&id(&format!("a:b/c@{b}")));
        assert!(goes("0.2.6", "0.2.0"));
        assert!(goes("0.2.0", "0.2.6"));
        assert!(!goes("0.2.0", "0.3.0"));
        assert!(goes("1.4.0", "1.0.0"));
        assert!(!goes("2.0.0", "1.0.0"));
        assert!(!goes("0.0.1", "0.0.2"));
        assert!(goes("0.2.0-draft", "0.2.0-draft"));
        assert!(!goes("0.2.0-draft", "0.2.0-draft2"));
    }

    #[test]
    fn an_invalid_contract_is_refused() {
        for bad in
            ["", "wasi", "wasi:", ":http", "wasi:http/", "wasi:http/a@x", "wa si:http", "a:b/c/d"]
        {
            assert!(bad.parse::<ContractId>().is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn a_contract_round_trips_through_text(text in "[a-z][a-z0-9-]{0,8}:[a-z][a-z0-9]{0,8}(/[a-z]{1,8})?(@[0-9]\\.[0-9]\\.[0-9](-draft)?)?") {
            prop_assert_eq!(id(&text).to_string(), &*text);
            prop_assert!(id(&text) == *text);
        }
        #[test]
        fn a_contract_equals_only_its_own_text(a in "[ab]:[ab](/[ab])?(@1\\.0\\.[01])?", b in "[ab]:[ab](/[ab])?(@1\\.0\\.[01])?") {
            prop_assert_eq!(id(&a) == *b, a == b);
        }
        #[test]
        fn arbitrary_text_does_not_panic(text in ".*") {
            let _ = text.parse::<ContractId>();
        }
    }
}
