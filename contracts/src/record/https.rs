//! The certificate authorities for the HTTPS of gateways: one root for the mesh, and an intermediate for each site.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    ConfigKey, GatewayHost, Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right, Secret,
    SiteRecord,
};
use crate::id::{CellName, ConfigName, Digest, IdError, LocalName};
use crate::trust::UnixMillis;

/// The root that devices install. An admin writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsRoot {
    /// Its certificate, in PEM.
    pub certificate: String,
    /// The domains to which the certificate is constrained, besides the [private networks](Self::NETWORKS).
    pub domains: BTreeSet<String>,
    /// The end of its validity.
    pub expires: UnixMillis,
    /// Its private key in PKCS #8, sealed to the *issuers*: the nodes that sign the certificates of sites.
    pub key: Secret,
    /// The [digests](Self::digest) of the mesh's earlier roots.
    #[serde(default)]
    pub replaced: BTreeSet<Digest>,
}

/// The intermediate with which the gateways of one site sign their own certificates. An issuer writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteCertificate {
    /// The [digest](HttpsRoot::digest) of the root that has signed it.
    pub root: Digest,
    /// Its certificate, in PEM.
    pub certificate: String,
    /// The names and addresses to which the certificate is constrained.
    pub hosts: BTreeSet<GatewayHost>,
    /// The start of its validity.
    pub begins: UnixMillis,
    /// The end of its validity.
    pub expires: UnixMillis,
    /// Its private key in PKCS #8, sealed to the site's gateways.
    pub key: Secret,
}

impl HttpsRoot {
    const KIND: &str = "https-root";

    /// The domains that every root covers. They are reserved for local use, so no public server has them.
    pub const LOCAL_DOMAINS: [&str; 3] = ["home.arpa", "internal", "local"];

    /// The networks that every root covers, with the length of their prefix: those of RFC 1918 and RFC 6598.
    pub const NETWORKS: [([u8; 4], u8); 4] =
        [([10, 0, 0, 0], 8), ([100, 64, 0, 0], 10), ([172, 16, 0, 0], 12), ([192, 168, 0, 0], 16)];

    /// The key of the record.
    pub fn key() -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(Self::KIND),
            right: Right::Mesh,
            kept: Kept::History,
            name: "mesh".into(),
        }))
    }

    /// The name under which the private key is sealed. No secret of a component can have it.
    pub fn sealed_as() -> Result<ConfigKey, IdError> {
        sealed_as("root")
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(Self::KIND), self)))
    }

    /// The root, if `record` declares it.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        let root: Self =
            (record.key == Self::key()).then(|| serde_json::from_slice(&open.bytes))?.ok()?;
        root.key.check().ok().map(|()| root)
    }

    /// The digest that tells this root from another.
    pub fn digest(&self) -> Digest {
        Digest::of(self.certificate.as_bytes())
    }

    /// Whether devices accept a certificate for `host` from this root.
    pub fn covers(&self, host: &GatewayHost) -> bool {
        match host {
            GatewayHost::Name(name) => self.domains.iter().any(|domain| {
                name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }),
            GatewayHost::Address(address) => Self::NETWORKS.iter().any(|(network, prefix)| {
                (address.to_bits() ^ u32::from_be_bytes(*network)).leading_zeros()
                    >= (*prefix).into()
            }),
        }
    }
}

impl SiteCertificate {
    /// The name under which the private key of `site` is sealed. No secret of a component can have it.
    pub fn sealed_as(site: &CellName) -> Result<ConfigKey, IdError> {
        sealed_as(&format!("site/{site}"))
    }
}

impl SiteRecord for SiteCertificate {
    const KIND: &'static str = "site-certificate";
    const RIGHT: Right = Right::Mesh;
    const KEPT: Kept = Kept::Latest;
}

fn sealed_as(name: &str) -> Result<ConfigKey, IdError> {
    Ok(ConfigKey { component: "wattle/https".parse()?, name: ConfigName::reserved(name) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_covers_its_domains_and_the_private_networks() {
        let root = HttpsRoot {
            certificate: String::new(),
            domains: ["internal".into(), "shops.example".into()].into(),
            expires: UnixMillis(0),
            key: Secret { sealed: Vec::new(), keys: Vec::new() },
            replaced: BTreeSet::new(),
        };
        let covers = |text: &str| {
            let host =
                text.parse().map_or_else(|_| GatewayHost::Name(text.into()), GatewayHost::Address);
            root.covers(&host)
        };
        for host in
            ["north.internal", "shops.example", "a.b.shops.example", "172.31.255.1", "10.1.2.3"]
        {
            assert!(covers(host), "{host}");
        }
        for host in ["myshops.example", "internal.example", "172.32.0.1", "192.169.0.1", "8.8.8.8"]
        {
            assert!(!covers(host), "{host}");
        }
    }
}
