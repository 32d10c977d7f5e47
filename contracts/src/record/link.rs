//! A link override: a separate record that sets the target of one import of one component.
//!
//! **Precedence.** A link is identified by the importing component, the contract as written, and the link's name. An
//! override takes precedence over the app's link with the same identity, or adds a link if the app has none. When the
//! override is deleted, the app's link applies again. The order of the writes does not matter.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use super::Grant;
use crate::id::{ComponentId, ContractId, IdError, Labels, LinkName};

/// The key of a link. Written `app/component/contract/name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LinkKey {
    /// The component that imports.
    pub from: ComponentId,
    /// The contract imported.
    pub contract: ContractId,
    /// Distinguishes several links of one import.
    pub name: LinkName,
}

impl fmt::Display for LinkKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.from, self.contract, self.name)
    }
}

impl FromStr for LinkKey {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = || {
            let why = "expected four parts with `/` between them, the last one the link's name";
            IdError::new(text, "a link (app/component/contract/name)", why)
        };
        let (app, rest) = text.split_once('/').ok_or_else(error)?;
        let (component, rest) = rest.split_once('/').ok_or_else(error)?;
        // A contract may hold a `/` itself; a link's name never does.
        let (contract, name) = rest.rsplit_once('/').ok_or_else(error)?;
        let from = ComponentId::new(app.parse()?, component.parse()?);
        Ok(Self { from, contract: contract.parse()?, name: name.parse()? })
    }
}

/// The body of a link override.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The component or provider that serves the import, of any app.
    pub to: ComponentId,
    /// The options for calls over a link.
    pub options: LinkOptions,
}

/// The options for calls over a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOptions {
    /// This link's share of the calls, relative to the weights of the import's other links. A link
    /// with weight 0 is a standby, used only when no other link is available.
    #[serde(default = "LinkOptions::default_weight")]
    pub weight: u32,
    /// Labels that a node must carry to be called over this link.
    #[serde(default)]
    pub require: Labels,
    /// Labels of the nodes that are preferred while any of them is available.
    #[serde(default)]
    pub prefer: Labels,
    /// The functions that are safe to run more than once per call, and so are retried when no response arrives.
    #[serde(default)]
    pub idempotent: Vec<String>,
    /// The hedge delay, in milliseconds. An idempotent call that takes longer is also sent to
    /// another node, and the first response wins.
    #[serde(default)]
    pub hedge_millis: Option<u32>,
    /// The access that the link grants.
    #[serde(default)]
    pub grant: Grant,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self::ONCE
    }
}

impl LinkOptions {
    /// The maximum weight.
    pub const MAX_WEIGHT: u32 = 1_000_000;
    /// The maximum number of labels in each of `require` and `prefer`.
    pub const MAX_LABELS: usize = 16;
    /// The maximum number of idempotent functions.
    pub const MAX_FUNCTIONS: usize = 64;
    /// The default options: each call is made once, on any node.
    pub const ONCE: Self = Self {
        weight: Self::default_weight(),
        require: Labels::new(),
        prefer: Labels::new(),
        idempotent: Vec::new(),
        hedge_millis: None,
        grant: Grant::ALL,
    };
    /// The longest key or value of a label, in bytes.
    pub const MAX_LABEL: usize = 128;

    /// The default weight of a link.
    pub const fn default_weight() -> u32 {
        1
    }

    /// Whether the link requires or prefers any labels.
    pub fn chooses_nodes(&self) -> bool {
        !self.require.is_empty() || !self.prefer.is_empty()
    }

    /// Checks the limits of the options.
    pub fn check(&self) -> Result<(), BoundsError> {
        if self.weight > Self::MAX_WEIGHT {
            return Err(BoundsError::Weight(self.weight));
        }
        for (what, labels) in [("require", &self.require), ("prefer", &self.prefer)] {
            if labels.len() > Self::MAX_LABELS {
                return Err(BoundsError::TooManyLabels(what, labels.len()));
            }
            let fits = |text: &String| (1..=Self::MAX_LABEL).contains(&text.len());
            if let Some((key, _)) = labels.iter().find(|(key, value)| !fits(key) || !fits(value)) {
                return Err(BoundsError::Label(what, key.chars().take(40).collect()));
            }
        }
        if self.idempotent.len() > Self::MAX_FUNCTIONS {
            return Err(BoundsError::TooManyIdempotent(self.idempotent.len()));
        }
        let is_name = |name: &str| {
            (1..=Self::MAX_LABEL).contains(&name.len()) && !name.contains(['#', '/', ' '])
        };
        if let Some(name) = self.idempotent.iter().find(|name| !is_name(name)) {
            let name: String = name.chars().take(40).collect();
            return Err(BoundsError::IdempotentName(name));
        }
        self.grant.check()?;
        match self.hedge_millis {
            Some(0) => Err(BoundsError::ZeroHedge),
            Some(_) if self.idempotent.is_empty() => Err(BoundsError::HedgeNotIdempotent),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_round_trips_through_text(
            text in "[a-z]{1,5}/[a-z]{1,5}/[a-z]{1,5}:[a-z]{1,5}(/[a-z]{1,5})?(@[0-9]\\.[0-9]\\.[0-9])?/[a-z]{1,5}",
        ) {
            let key: LinkKey = text.parse().unwrap();
            prop_assert_eq!(key.to_string(), text);
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in ".*") {
            let _ = text.parse::<LinkKey>();
        }
    }

    #[test]
    fn a_key_names_its_link_even_the_default_one() {
        for bad in ["", "a", "a/b", "a/b/c:d", "a/b/c:d/", "a/b/c:d/e/"] {
            assert!(bad.parse::<LinkKey>().is_err(), "{bad}");
        }
        let key: LinkKey = "a/b/c:d/e/default".parse().unwrap();
        assert_eq!((key.contract.interface(), key.name), (Some("e"), LinkName::default()));
    }

    #[test]
    fn options_are_bounded() {
        LinkOptions::default().check().unwrap();
        let labels = |count: usize, length: usize| -> Labels {
            (0..count).map(|n| (format!("{n:0>length$}"), "v".into())).collect()
        };
        let require = |require| LinkOptions { require, ..LinkOptions::default() };
        require(labels(16, 128)).check().unwrap();
        let hedged = |idempotent: &[&str]| LinkOptions {
            idempotent: idempotent.iter().map(|name| (*name).to_string()).collect(),
            hedge_millis: Some(50),
            ..LinkOptions::default()
        };
        hedged(&["price"]).check().unwrap();
        assert!(hedged(&[]).check().unwrap_err().to_string().contains("harmless"));
        assert!(hedged(&["a#b"]).check().unwrap_err().to_string().contains("name of a function"));
        let heavy = LinkOptions { weight: LinkOptions::MAX_WEIGHT + 1, ..LinkOptions::default() };
        for (options, part) in [
            (require(labels(17, 2)), "17 labels"),
            (require(labels(1, 129)), "1 to 128 bytes"),
            (require([("zone".into(), String::new())].into()), "`zone`"),
            (heavy, "0 to 1000000"),
        ] {
            let why = options.check().unwrap_err().to_string();
            assert!(why.contains(part), "{why}");
        }
    }
}
