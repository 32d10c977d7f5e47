//! The one address and name under which the gateways of a site serve its devices.

use std::fmt;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::InvalidValue;
use crate::id::{CellName, LabelSelector};

/// The table `[gateway]` of an app. Needs Wattle 0.4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewaySpec {
    /// The labels of the gateways that take part.
    pub on: LabelSelector,
    /// The floating IPv4 address. It is `None` until a site's value is filled in.
    pub address: Option<String>,
    /// The host name, in which [`Self::SITE`] stands for the site's id.
    pub name: Option<String>,
    /// Whether the gateways serve HTTPS, with a certificate from the mesh's root.
    pub https: bool,
    /// The port.
    pub port: u16,
}

/// An address or a name for which a certificate is valid.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayHost {
    /// A host name, in lower-case ASCII.
    Name(String),
    /// An address.
    Address(Ipv4Addr),
}

/// The longest host name and the longest part of one, in bytes (RFC 1035).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

impl GatewaySpec {
    /// The placeholder for the site's id. A site's name would change with a rename, and with it every device's URL.
    pub const SITE: &str = "{site}";

    /// The port that a URL of this scheme need not state.
    pub fn default_port(https: bool) -> u16 {
        if https { 443 } else { 80 }
    }

    /// Parses a floating address.
    pub fn parse_address(text: &str) -> Result<Ipv4Addr, InvalidValue> {
        let address: Ipv4Addr = text.parse().map_err(|_| InvalidValue::Address)?;
        let [first, ..] = address.octets();
        // Beyond 223 are the multicast and reserved addresses.
        let is_of_a_host = (1..=223).contains(&first) && !address.is_loopback();
        if is_of_a_host { Ok(address) } else { Err(InvalidValue::Address) }
    }

    /// Parses the host name that `text` gives at `site`.
    pub fn parse_name(text: &str, site: &CellName) -> Result<String, InvalidValue> {
        let name = text.replace(Self::SITE, site.as_str());
        let name = idna::domain_to_ascii(&name).map_err(|_| InvalidValue::HostName)?;
        let is_label = |label: &str| {
            (1..=MAX_LABEL).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // Browsers read a name that ends in a number as an address.
        let last = name.rsplit('.').next().unwrap_or_default();
        let is_valid = name.len() <= MAX_NAME
            && name.split('.').all(is_label)
            && !last.bytes().all(|byte| byte.is_ascii_digit());
        if is_valid { Ok(name) } else { Err(InvalidValue::HostName) }
    }

    /// The floating address, if there is a valid one.
    pub fn floating_address(&self) -> Option<Ipv4Addr> {
        Self::parse_address(self.address.as_deref()?).ok()
    }

    /// The valid name and address at `site`, the name first.
    pub fn hosts(&self, site: &CellName) -> Vec<GatewayHost> {
        let name = self.name.as_deref().and_then(|name| Self::parse_name(name, site).ok());
        let address = self.floating_address().map(GatewayHost::Address);
        name.map(GatewayHost::Name).into_iter().chain(address).collect()
    }
}

impl fmt::Display for GatewayHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_a_host_can_float() {
        GatewaySpec::parse_address("192.168.1.10").unwrap();
        for text in [
            "",
            "0.0.0.0",
            "127.0.0.2",
            "224.0.0.18",
            "255.255.255.255",
            "192.168.1.10/24",
            "192.168.1.010",
            "fd00::1",
            "10.0.0.1\n}",
        ] {
            assert_eq!(GatewaySpec::parse_address(text), Err(InvalidValue::Address), "{text}");
        }
    }

    #[test]
    fn a_name_is_normalized_as_browsers_send_it() {
        let name = |text| GatewaySpec::parse_name(text, &"north".parse().unwrap());
        assert_eq!(name("{site}.Shops.internal").unwrap(), "north.shops.internal");
        assert_eq!(name("münchen.internal").unwrap(), "xn--mnchen-3ya.internal");
        for text in
            ["", "*.internal", "a..internal", "a b", "10.0.0.1", "a:443", "-a", "{cell}.lan"]
        {
            assert_eq!(name(text), Err(InvalidValue::HostName), "{text}");
        }
    }
}
