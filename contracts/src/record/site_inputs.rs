//! The values that an app takes from each site: its `[site]` table, and the places that have `{ from_site = "NAME" }`.
//!
//! The places are listed beside the app's parts, which lack those values until a node fills them in.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Backend, GatewaySpec, LinkSpec, ProviderKind, SiteValues, TimerSpec, check_socket_pattern,
};
use crate::id::{CellName, ConfigName, ContractId, LinkName, LocalName};
use crate::schedule::Schedule;

/// The values that an app takes from each site. Needs Wattle 0.4.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SiteInputs {
    /// The declared values, each with its default; `None` if every site must set it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub declared: BTreeMap<ConfigName, Option<String>>,
    /// The places that are filled in.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub uses: BTreeSet<ValueUse>,
    /// The providers for which a node's site lacks a setting. Only that node's own copy of an app has any.
    #[serde(skip)]
    pub unserved: BTreeSet<LocalName>,
}

/// One `{ from_site = "NAME" }`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ValueUse {
    /// The place that gets the value.
    pub place: ValuePlace,
    /// The name of the site's value.
    pub value: ConfigName,
}

/// A place in an app that a site's value may fill.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ValuePlace {
    /// A configuration value of a component.
    Config {
        /// The component.
        component: LocalName,
        /// The name under which it reads the value.
        name: ConfigName,
    },
    /// A setting of a provider's backend.
    Setting {
        /// The provider.
        provider: LocalName,
        /// The name of the setting.
        name: String,
    },
    /// One of the `hosts` of a provider of sockets or of outgoing HTTP.
    ProviderHost(LocalName),
    /// One of the `hosts` of a link.
    LinkHost {
        /// The component that imports.
        from: LocalName,
        /// The contract of the link.
        contract: ContractId,
        /// The name of the link.
        name: LinkName,
    },
    /// The time zone of a timer.
    TimerZone(LocalName),
    /// The floating address of the gateways.
    GatewayAddress,
    /// Their host name.
    GatewayName,
}

/// The kind of text that a place accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// Any text.
    Text,
    /// One host of outgoing HTTP, with an optional port.
    HttpHost,
    /// One host and port of a socket.
    SocketHost,
    /// The name of a time zone.
    Zone,
    /// A floating IPv4 address.
    Address,
    /// A host name.
    HostName,
}

/// A site's value that does not fit its place. No message repeats the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// It is too long.
    #[error("it has more than {} bytes", SiteInputs::MAX_VALUE_BYTES)]
    TooLong,
    /// It is not one host of outgoing HTTP.
    #[error("expected one host without `*`, such as `api.example.com` or `10.0.0.5:8080`")]
    HttpHost,
    /// It is not one host and port of a socket.
    #[error("expected one host with its port and without `*`, such as `10.0.0.5:502`")]
    SocketHost,
    /// It is not a time zone.
    #[error("unknown time zone: expected a name such as `Europe/Berlin` or `UTC`")]
    Zone,
    /// It is not an address that can float.
    #[error("expected the IPv4 address of one host, such as `192.168.1.10`")]
    Address,
    /// It is not a host name.
    #[error("expected a host name without a port, such as `north.shops.internal`")]
    HostName,
}

impl SiteInputs {
    /// The maximum number of values that an app declares.
    pub const MAX_DECLARED: usize = 64;

    /// The longest value, in bytes.
    pub const MAX_VALUE_BYTES: usize = Backend::MAX_VALUE;

    /// The host that stands for a missing one. It never resolves (RFC 6761), whereas a link without hosts grants all.
    pub const NO_HOST: &str = "unset.invalid:1";

    /// The address that stands for a missing one. No network has it (RFC 5737).
    pub const NO_ADDRESS: &str = "192.0.2.1";

    /// Whether the app neither declares nor uses a value.
    pub fn is_empty(&self) -> bool {
        self.declared.is_empty() && self.uses.is_empty()
    }

    /// The default of the value `name`, if it has one.
    pub fn default_of(&self, name: &ConfigName) -> Option<&str> {
        self.declared.get(name)?.as_deref()
    }

    /// The names of the values that fill `place`.
    pub fn at(&self, place: ValuePlace) -> impl Iterator<Item = &ConfigName> {
        self.uses.iter().filter(move |one| one.place == place).map(|one| &one.value)
    }

    /// The configuration of `component` that comes from its site, as pairs of its name there and the site's value.
    pub fn config_of<'a>(
        &'a self,
        component: &'a LocalName,
    ) -> impl Iterator<Item = (&'a ConfigName, &'a ConfigName)> {
        self.uses.iter().filter_map(move |one| match &one.place {
            ValuePlace::Config { component: of, name } if of == component => {
                Some((name, &one.value))
            }
            _ => None,
        })
    }

    /// The settings of `provider` that come from its site, as pairs of the setting and the site's value.
    pub fn settings_of<'a>(
        &'a self,
        provider: &'a LocalName,
    ) -> impl Iterator<Item = (&'a str, &'a ConfigName)> {
        self.uses.iter().filter_map(move |one| match &one.place {
            ValuePlace::Setting { provider: of, name } if of == provider => {
                Some((name.as_str(), &one.value))
            }
            _ => None,
        })
    }
}

impl ValueUse {
    /// Whether the value is the site's name, which nobody sets as a value.
    pub fn is_site_name(&self) -> bool {
        self.value.as_str() == SiteValues::NAME
    }
}

impl ValuePlace {
    /// The place of the hosts of `link`.
    pub fn hosts_of(link: &LinkSpec) -> Self {
        Self::LinkHost {
            from: link.from.clone(),
            contract: link.contract.clone(),
            name: link.name.clone(),
        }
    }

    /// The provider whose declaration or link the place is part of, among an app's `links`.
    pub fn provider<'a>(&'a self, links: &'a [LinkSpec]) -> Option<&'a LocalName> {
        match self {
            Self::Setting { provider, .. } | Self::ProviderHost(provider) => Some(provider),
            Self::LinkHost { .. } => {
                links.iter().find(|link| Self::hosts_of(link) == *self).map(|link| &link.to)
            }
            Self::Config { .. } | Self::TimerZone(_) | Self::GatewayAddress | Self::GatewayName => {
                None
            }
        }
    }

    /// The text that the place accepts. `provider` is the kind of its [provider](Self::provider).
    pub fn kind(&self, provider: Option<&ProviderKind>) -> ValueKind {
        match self {
            Self::Config { .. } | Self::Setting { .. } => ValueKind::Text,
            Self::TimerZone(_) => ValueKind::Zone,
            Self::GatewayAddress => ValueKind::Address,
            Self::GatewayName => ValueKind::HostName,
            _ if provider.is_some_and(ProviderKind::is_sockets) => ValueKind::SocketHost,
            Self::ProviderHost(_) | Self::LinkHost { .. } => ValueKind::HttpHost,
        }
    }

    /// Puts `value` into `kind`, which is that of the provider with this place.
    pub fn fill_provider(&self, kind: &mut ProviderKind, value: String) {
        match (self, kind) {
            (Self::Setting { name, .. }, ProviderKind::Backend(backend)) => {
                backend.settings.insert(name.clone(), value);
            }
            (
                Self::ProviderHost(_),
                ProviderKind::HttpClient { hosts } | ProviderKind::Sockets { hosts },
            ) => hosts.push(value),
            _ => {}
        }
    }

    /// Adds the host `value` to the one of `links` that has this place.
    pub fn fill_link(&self, links: &mut [LinkSpec], value: String) {
        if let Some(link) = links.iter_mut().find(|link| Self::hosts_of(link) == *self) {
            link.options.grant.hosts.push(value);
        }
    }

    /// Sets the time zone `value` of the one of `timers` that has this place.
    pub fn fill_timer(&self, timers: &mut [TimerSpec], value: String) {
        let is_it = |timer: &&mut TimerSpec| Self::TimerZone(timer.name.clone()) == *self;
        if let Some(timer) = timers.iter_mut().find(is_it) {
            timer.zone = Some(value);
        }
    }

    /// Puts `value` into `gateway`, if this is one of its places.
    pub fn fill_gateway(&self, gateway: Option<&mut GatewaySpec>, value: String) {
        match (self, gateway) {
            (Self::GatewayAddress, Some(gateway)) => gateway.address = Some(value),
            (Self::GatewayName, Some(gateway)) => gateway.name = Some(value),
            _ => {}
        }
    }
}

impl ValueKind {
    /// Checks `value`. A host must name exactly one, so that no site's value widens a grant further.
    pub fn check(self, value: &str) -> Result<(), InvalidValue> {
        if value.len() > SiteInputs::MAX_VALUE_BYTES {
            return Err(InvalidValue::TooLong);
        }

        let is_one_host = |text: &str| !text.contains('*') && check_socket_pattern(text).is_ok();
        match self {
            Self::Text => Ok(()),
            Self::SocketHost if is_one_host(value) => Ok(()),
            Self::SocketHost => Err(InvalidValue::SocketHost),
            Self::HttpHost if is_one_host(value) || is_one_host(&format!("{value}:80")) => Ok(()),
            Self::HttpHost => Err(InvalidValue::HttpHost),
            Self::Address => GatewaySpec::parse_address(value).map(drop),
            Self::HostName => GatewaySpec::parse_name(value, &CellName::default()).map(drop),
            Self::Zone => {
                Schedule::cron("0 0 * * *", value).map(drop).map_err(|_| InvalidValue::Zone)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::key::SigningKey;
    use crate::record::{App, Hlc, Record, RecordBody, RecordKey, host_matches, socket_matches};
    use crate::wire;

    #[test]
    fn a_host_from_a_site_names_exactly_one() {
        for host in ["10.0.0.5:502", "plc.shop:502", "[fd00::5]:502"] {
            assert_eq!(ValueKind::SocketHost.check(host), Ok(()));
            assert_eq!(ValueKind::HttpHost.check(host), Ok(()));
        }
        for host in ["plc.shop", "[fd00::5]"] {
            assert_eq!(ValueKind::SocketHost.check(host), Err(InvalidValue::SocketHost));
            assert_eq!(ValueKind::HttpHost.check(host), Ok(()));
        }
        for host in ["", "*", "*:502", "*.shop:502", "plc:*", "a:1,b:1", "a:1 b:1", "http://a:1"] {
            ValueKind::SocketHost.check(host).unwrap_err();
            ValueKind::HttpHost.check(host).unwrap_err();
        }
    }

    #[test]
    fn an_app_with_site_values_is_withheld_from_nodes_that_would_ignore_them() {
        let mut app = App::new("chain".parse().unwrap());
        let tax: ConfigName = "tax".parse().unwrap();
        let place = ValuePlace::Config { component: "till".parse().unwrap(), name: tax.clone() };
        app.site.declared.insert(tax.clone(), None);
        app.site.uses.insert(ValueUse { place, value: tax });

        let body = RecordBody::of_app(app.clone());
        let RecordBody::Open(open) = &body else { panic!("not an open record") };
        let text = String::from_utf8(open.bytes.clone()).unwrap();
        let expected = r#""site":{"declared":{"tax":null},"uses":[{"place":{"config":{"component":"till","name":"tax"}},"value":"tax"}]}"#;
        assert!(text.contains(expected), "{text}");

        let key = SigningKey::from_seed([6; 32]).unwrap();
        let about = RecordKey::App(app.name.clone());
        let record = Record::sign(&key, about, Hlc::default(), body).unwrap();
        assert_eq!((record.needs(), record.app()), (wire::RELEASE_0_4, Some(&app)));
    }

    proptest! {
        #[test]
        fn a_valid_host_matches_no_other_host(value in r"[a*.]{0,4}(:[1*])?", host in "[ab.]{1,4}") {
            let is_named = value.split(':').next() == Some(host.as_str());
            if ValueKind::SocketHost.check(&value).is_ok() {
                prop_assert_eq!(socket_matches(&value, &host, Some(1)), is_named);
            }
            if ValueKind::HttpHost.check(&value).is_ok() {
                prop_assert_eq!(host_matches(&value, &host, 1, 1), is_named);
            }
        }
    }
}
