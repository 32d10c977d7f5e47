//! Access rules for the values of this node.

use std::str::FromStr;

use wattle_contracts::id::{AppName, IdError, NodeValueName};

/// The keyword for every app. It is not a valid app name.
const ALL: &str = "ALL";

/// An access rule: `shop` for all values, `shop=db-host,db-port` for some, `ALL` for every app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readers {
    /// Every app, if none is named.
    app: Option<AppName>,
    /// Every value, if none is named.
    names: Vec<NodeValueName>,
}

impl Readers {
    /// Every app, and every value.
    pub const EVERYTHING: &str = ALL;

    pub(super) fn cover(&self, app: &AppName, name: &NodeValueName) -> bool {
        self.app.as_ref().is_none_or(|named| named == app)
            && (self.names.is_empty() || self.names.contains(name))
    }
}

/// An invalid argument of `--values-for`.
#[derive(Debug, thiserror::Error)]
pub enum ReadersError {
    /// The app's name is invalid.
    #[error("{0}; expected APP, APP=NAME,NAME or {all} for every app", all = ALL)]
    App(IdError),
    /// A value's name is invalid.
    #[error(transparent)]
    Name(IdError),
}

impl FromStr for Readers {
    type Err = ReadersError;

    fn from_str(text: &str) -> Result<Self, ReadersError> {
        let (app, names) = match text.split_once('=') {
            Some((app, names)) => (app, Some(names)),
            None => (text, None),
        };
        let app = match app {
            ALL => None,
            app => Some(app.parse::<AppName>().map_err(ReadersError::App)?),
        };
        let names = names.into_iter().flat_map(|names| names.split(',')).map(str::trim);
        let names = names.map(|name| name.parse::<NodeValueName>().map_err(ReadersError::Name));
        Ok(Self { app, names: names.collect::<Result<_, _>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_apps_read_a_value() {
        let may = |readers: &str, app: &str, name: &str| {
            let readers: Readers = readers.parse().unwrap();
            readers.cover(&app.parse().unwrap(), &name.parse().unwrap())
        };
        assert!(may("shop", "shop", "db-host") && !may("shop", "bank", "db-host"));
        assert!(may("shop=a, b", "shop", "b") && !may("shop=a,b", "shop", "c"));
        assert!(may("ALL", "bank", "c") && may("ALL=a", "bank", "a") && !may("ALL=a", "bank", "b"));
        // In lower case, it is an ordinary app name.
        assert!(!may("all", "shop", "a"));
        for bad in ["", "*", "Shop", "shop=", "shop=../x", "=a"] {
            assert!(bad.parse::<Readers>().is_err(), "{bad}");
        }
    }
}
