//! The X.509 certificates of gateways: the mesh's root, the intermediate of a site, and a gateway's own.
//!
//! All keys are P-256, which every browser accepts. Each authority is constrained in both names and addresses, since a
//! constraint on one kind leaves the other free.

use std::collections::BTreeSet;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, PublicKeyData as _, SanType,
};
use rustls::pki_types::PrivateKeyDer;
use wattle_contracts::id::Digest;
use wattle_contracts::record::{GatewayHost, HttpsRoot};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::gateways::Validity;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;
use zeroize::Zeroizing;

/// The last moment that X.509 can express, the end of the year 9999.
const LAST_MOMENT: UnixMillis = UnixMillis(253_402_300_799_000);

/// A private key in PKCS #8, with its certificate.
pub struct Certified {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The key.
    pub key: Zeroizing<Vec<u8>>,
}

/// The contents of a root's certificate that its record repeats.
pub struct RootTerms {
    /// The domains that it covers.
    pub domains: BTreeSet<String>,
    /// The end of its validity.
    pub expires: UnixMillis,
}

/// An error from making or reading a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The library has refused a key or a name.
    #[error("can't make the certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// It is not a root that Wattle has made for this key.
    #[error("it is not a root of Wattle together with its key")]
    ForeignRoot,
}

#[derive(Clone, Copy)]
enum Level {
    Root,
    Site,
    Gateway,
}

impl Certified {
    /// Makes a root for `domains` and the private networks.
    pub fn root(domains: &BTreeSet<String>, validity: Validity) -> Result<Self, CertificateError> {
        let names = domains.iter().cloned().map(GeneralSubtree::DnsName);
        let networks = HttpsRoot::NETWORKS.map(|(network, prefix)| subnet(network, prefix));

        let key = KeyPair::generate()?;
        let mut params = Level::Root.params(&key, validity);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: names.chain(networks).collect(),
            excluded_subtrees: Vec::new(),
        });
        Ok(Self::new(&params.self_signed(&key)?, &key))
    }

    /// Makes a site's intermediate for exactly `hosts`, and signs it with the root's key.
    pub fn site(
        root_key: &[u8],
        hosts: &BTreeSet<GatewayHost>,
        validity: Validity,
    ) -> Result<Self, CertificateError> {
        let subtree = |host: &GatewayHost| match host {
            GatewayHost::Name(name) => GeneralSubtree::DnsName(name.clone()),
            GatewayHost::Address(address) => subnet(address.octets(), 32),
        };
        // These belong to nobody (RFC 6761, RFC 1122), and close their kind for a site without a name or an address.
        let nobody = [GeneralSubtree::DnsName("invalid".into()), subnet([0; 4], 32)];

        let key = KeyPair::generate()?;
        let mut params = Level::Site.params(&key, validity);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: hosts.iter().map(subtree).chain(nobody).collect(),
            excluded_subtrees: Vec::new(),
        });
        Self::signed(params, &key, (Level::Root, root_key), validity)
    }

    /// Makes a gateway's certificate for `hosts`, and signs it with its site's key.
    pub fn gateway(
        site_key: &[u8],
        hosts: &BTreeSet<GatewayHost>,
        validity: Validity,
    ) -> Result<Self, CertificateError> {
        let name = |host: &GatewayHost| match host {
            GatewayHost::Name(name) => name.as_str().try_into().map(SanType::DnsName),
            GatewayHost::Address(address) => Ok(SanType::IpAddress((*address).into())),
        };

        let key = KeyPair::generate()?;
        let mut params = Level::Gateway.params(&key, validity);
        params.subject_alt_names = hosts.iter().map(name).collect::<Result<_, _>>()?;
        Self::signed(params, &key, (Level::Site, site_key), validity)
    }

    /// The key and the certificate as one PEM file.
    pub fn to_pem(&self) -> Result<Zeroizing<String>, CertificateError> {
        let key = Zeroizing::new(KeyPair::try_from(self.key.as_slice())?.serialize_pem());
        Ok(Zeroizing::new([key.as_str(), &self.certificate].concat()))
    }

    /// The root with this `key` and this certificate in DER, as read from a file.
    pub fn read_root(key: &PrivateKeyDer<'_>, der: &[u8]) -> Result<Self, CertificateError> {
        let key = KeyPair::try_from(key).map_err(|_| CertificateError::ForeignRoot)?;
        let root = Self { certificate: to_pem(der), key: key.serialize_der().into() };

        let (_, parsed) =
            x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::ForeignRoot)?;
        // Issuers derive the name from the key, and could sign for no other.
        let name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let is_own = name == Some(&Level::Root.name(&key))
            && parsed.public_key().raw == key.subject_public_key_info();
        if is_own { Ok(root) } else { Err(CertificateError::ForeignRoot) }
    }

    /// The terms of this root.
    pub fn terms(&self) -> Result<RootTerms, CertificateError> {
        let read = || {
            let (_, pem) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
            let parsed = pem.parse_x509().ok()?;
            let permitted = parsed.name_constraints().ok()??.value.permitted_subtrees.as_ref()?;
            let domains = permitted.iter().filter_map(|subtree| match subtree.base {
                GeneralName::DNSName(name) => Some(name.to_owned()),
                _ => None,
            });
            let seconds = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
            let expires = UnixMillis(seconds.saturating_mul(1000));
            Some(RootTerms { domains: domains.collect(), expires })
        };
        read().ok_or(CertificateError::ForeignRoot)
    }

    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self { certificate: to_pem(certificate.der()), key: key.serialize_der().into() }
    }

    fn signed(
        params: CertificateParams,
        key: &KeyPair,
        (level, issuer_key): (Level, &[u8]),
        validity: Validity,
    ) -> Result<Self, CertificateError> {
        let issuer_key = KeyPair::try_from(issuer_key)?;
        // The library takes only the issuer's name and key usages from these parameters, and the name follows from the key.
        let issuer = Issuer::new(level.params(&issuer_key, validity), issuer_key);
        Ok(Self::new(&params.signed_by(key, &issuer)?, key))
    }
}

impl Level {
    /// The name that devices show. It has a space, so that nothing takes it for a host.
    fn name(self, key: &KeyPair) -> String {
        let level = match self {
            Self::Root => "root",
            Self::Site => "site",
            Self::Gateway => "gateway",
        };
        let id: String = Digest::of(key.public_key_raw()).hex().chars().take(12).collect();
        format!("Wattle {level} {id}")
    }

    fn params(self, key: &KeyPair, validity: Validity) -> CertificateParams {
        let date = |moment: UnixMillis| {
            rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(moment.min(LAST_MOMENT).0 / 1000)
        };
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (date(validity.begins), date(validity.expires));
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, self.name(key));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = !matches!(self, Self::Root);

        let authority = |levels_below| IsCa::Ca(BasicConstraints::Constrained(levels_below));
        let signs = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        (params.is_ca, params.key_usages) = match self {
            Self::Root => (authority(1), signs),
            Self::Site => (authority(0), signs),
            Self::Gateway => (IsCa::NoCa, vec![KeyUsagePurpose::DigitalSignature]),
        };
        params
    }
}

fn subnet(network: [u8; 4], prefix: u8) -> GeneralSubtree {
    GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix(network, prefix))
}

/// The one spelling of a certificate in PEM (RFC 7468), so that a root keeps its digest whatever an editor did to its file.
fn to_pem(der: &[u8]) -> String {
    use base64::Engine as _;

    // 48 bytes give a line of 64 characters.
    let lines = der.chunks(48).map(|line| base64::engine::general_purpose::STANDARD.encode(line));
    let lines: Vec<String> = lines.collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}
