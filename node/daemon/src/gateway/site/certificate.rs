//! The certificate that this gateway signs for itself, with its site's intermediate. That needs no other node.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use wattle_contracts::id::CellName;
use wattle_contracts::record::{GatewayHost, HttpsRoot, SiteCertificate, SiteRecord as _, Version};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::gateways::{EXPIRY_WARNING, Validity, leaf_validity};
use wattle_node_api::https::Certified;
use wattle_node_local::input::pem;
use wattle_node_local::timestamp::rfc3339;

use super::SiteGateway;
use crate::gateway::tls::{Served, Tls};

const DAY_MILLIS: u64 = 24 * 3600 * 1000;

/// The certificate of the site's endpoints. If a new one can't be made, the previous one stays.
#[derive(Default)]
pub(super) struct SiteTls {
    served: Arc<Served>,
    current: Option<Current>,
    /// The inputs of the last attempt, and the problem that it has found.
    attempt: Option<(Inputs, Option<String>)>,
}

struct Current {
    hosts: BTreeSet<GatewayHost>,
    /// The end of the intermediate's validity.
    expires: UnixMillis,
}

/// All that a certificate depends on. With the day, it is renewed daily.
#[derive(PartialEq, Eq)]
struct Inputs {
    records: [Option<Version>; 2],
    hosts: BTreeSet<GatewayHost>,
    day: u64,
}

/// The reason why the certificate needs an operator.
#[derive(Debug, thiserror::Error)]
enum CertificateProblem {
    #[error("the mesh has no HTTPS root: at the office, run wattle mesh https")]
    NoRoot,
    #[error(
        "the HTTPS root does not cover {0}: use a private address and a name in one of its domains; see: wattle mesh \
         https show"
    )]
    NotCovered(GatewayHost),
    #[error(
        "the site has no certificate for {0} yet: it comes from the office, over the line or in a bundle; see: wattle \
         mesh https show"
    )]
    NotIssued(GatewayHost),
    #[error(
        "the site's certificate is not sealed to this machine yet: that needs contact with the office, or a bundle; if \
         the machine only claims its site: wattle site confirm cell={0}"
    )]
    NotSealed(CellName),
    #[error(
        "the site's certificate is not valid: {0:#}; at the office, run wattle mesh https with the root's file"
    )]
    Invalid(anyhow::Error),
    #[error(
        "the site's certificate is valid only until {}: its successor comes from the office, over the line or in a \
         bundle; see: wattle mesh https show", rfc3339(.0.0)
    )]
    Expires(UnixMillis),
}

impl SiteTls {
    pub(super) fn acceptor(&self) -> io::Result<Tls> {
        Tls::new(Arc::clone(&self.served)).map_err(io::Error::other)
    }

    /// Makes a certificate for `hosts` if anything has changed. Returns the problem, if there is one.
    pub(super) fn follow(
        &mut self,
        gateway: &SiteGateway,
        hosts: &BTreeSet<GatewayHost>,
        now: UnixMillis,
    ) -> Option<String> {
        if hosts.is_empty() {
            (self.current, self.attempt) = (None, None);
            return None;
        }

        let (site, records) = (gateway.state.cell(), gateway.state.mesh()?.records());
        let [root, issued] =
            [HttpsRoot::key(), SiteCertificate::key(&site)].map(|key| records.get(&key));
        let inputs = Inputs {
            records: [root, issued].map(|record| Some(record?.version)),
            hosts: hosts.clone(),
            day: now.0 / DAY_MILLIS,
        };
        if self.attempt.as_ref().is_none_or(|(last, _)| *last != inputs) {
            let root = root.and_then(HttpsRoot::of);
            let issued = issued.and_then(SiteCertificate::of).map(|(_, issued)| issued);
            let problem = self.renew(gateway, (root, issued), hosts, now).err();
            self.attempt = Some((inputs, problem.map(|problem| problem.to_string())));
        }
        self.attempt.as_ref()?.1.clone()
    }

    /// Whether the present certificate is valid for all `hosts`.
    pub(super) fn serves(&self, hosts: &BTreeSet<GatewayHost>, now: UnixMillis) -> bool {
        self.current.as_ref().is_some_and(|it| hosts.is_subset(&it.hosts) && now < it.expires)
    }

    /// The end of the validity of the intermediate that is in use.
    pub(super) fn expires(&self) -> Option<UnixMillis> {
        self.current.as_ref().map(|current| current.expires)
    }

    /// Serves a new certificate for as many of `hosts` as the records allow.
    fn renew(
        &mut self,
        gateway: &SiteGateway,
        (root, issued): (Option<HttpsRoot>, Option<SiteCertificate>),
        hosts: &BTreeSet<GatewayHost>,
        now: UnixMillis,
    ) -> Result<(), CertificateProblem> {
        let root = root.ok_or(CertificateProblem::NoRoot)?;
        let issued = issued.filter(|issued| issued.root == root.digest());
        let is_issued =
            |host: &&GatewayHost| issued.as_ref().is_some_and(|it| it.hosts.contains(host));
        let (covered, lacking): (BTreeSet<_>, BTreeSet<_>) = hosts.iter().partition(is_issued);
        let covered: BTreeSet<GatewayHost> = covered.into_iter().cloned().collect();

        if let Some(issued) = issued.as_ref().filter(|_| !covered.is_empty()) {
            let site = gateway.state.cell();
            let about = SiteCertificate::sealed_as(&site).ok();
            let key = about.and_then(|about| gateway.keys.open(&about, &issued.key).ok());
            let key = key.ok_or(CertificateProblem::NotSealed(site))?;

            let certified = sign(&root, issued, &key, &covered, leaf_validity(issued, now));
            self.served.replace(Arc::new(certified.map_err(CertificateProblem::Invalid)?));
            self.current = Some(Current { hosts: covered, expires: issued.expires });
        }

        if let Some(host) = lacking.iter().find(|host| !root.covers(host)) {
            return Err(CertificateProblem::NotCovered((*host).clone()));
        }
        if let Some(host) = lacking.first() {
            return Err(CertificateProblem::NotIssued((*host).clone()));
        }
        match issued {
            Some(issued) if issued.expires < now.plus(EXPIRY_WARNING) => {
                Err(CertificateProblem::Expires(issued.expires))
            }
            _ => Ok(()),
        }
    }
}

/// Signs a certificate for `hosts`, and verifies it as a device would.
fn sign(
    root: &HttpsRoot,
    issued: &SiteCertificate,
    site_key: &[u8],
    hosts: &BTreeSet<GatewayHost>,
    validity: Validity,
) -> Result<CertifiedKey> {
    let own = Certified::gateway(site_key, hosts, validity)?;
    let chain =
        pem::certificates([own.certificate.as_str(), &issued.certificate].concat().as_bytes())?;
    // The last second of its validity, since this machine's clock may be wrong.
    let moment = Duration::from_millis(validity.expires.0).saturating_sub(Duration::from_secs(1));
    for host in hosts {
        verify(&root.certificate, &chain, &host.to_string(), moment)?;
    }

    let key = PrivatePkcs8KeyDer::from(own.key.to_vec());
    Ok(CertifiedKey::from_der(chain, key.into(), &wattle_mesh_net::ring_provider())?)
}

fn verify(root: &str, chain: &[CertificateDer<'_>], host: &str, moment: Duration) -> Result<()> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(pem::certificates(root.as_bytes())?);
    let provider = Arc::new(wattle_mesh_net::ring_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build()?;

    let (own, intermediates) = chain.split_first().context("the chain is empty")?;
    let (host, moment) = (ServerName::try_from(host)?, UnixTime::since_unix_epoch(moment));
    verifier.verify_server_cert(own, intermediates, &host, &[], moment)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALIDITY: Validity =
        Validity { begins: UnixMillis(1_700_000_000_000), expires: UnixMillis(1_800_000_000_000) };

    fn hosts(texts: &[&str]) -> BTreeSet<GatewayHost> {
        let host = |text: &&str| {
            text.parse().map_or_else(|_| GatewayHost::Name((*text).into()), GatewayHost::Address)
        };
        texts.iter().map(host).collect()
    }

    /// Whether a device accepts `claimed` from a gateway whose site was certified for `granted`.
    fn is_accepted(granted: &[&str], claimed: &str) -> bool {
        let root = Certified::root(&["internal".into()].into(), VALIDITY).unwrap();
        let site = Certified::site(&root.key, &hosts(granted), VALIDITY).unwrap();
        let own = Certified::gateway(&site.key, &hosts(&[claimed]), VALIDITY).unwrap();
        let chain = pem::certificates((own.certificate + &site.certificate).as_bytes()).unwrap();
        verify(&root.certificate, &chain, claimed, Duration::from_secs(1_750_000_000)).is_ok()
    }

    #[test]
    fn the_key_of_a_site_signs_only_for_its_own_name_and_address() {
        let both = ["north.internal", "10.0.0.9"];
        assert!(is_accepted(&both, "north.internal") && is_accepted(&both, "10.0.0.9"));
        assert!(!is_accepted(&both, "south.internal") && !is_accepted(&both, "10.0.0.8"));
        assert!(!is_accepted(&["north.internal"], "10.0.0.9"));
        assert!(!is_accepted(&["10.0.0.9"], "north.internal"));
    }

    #[test]
    fn the_key_of_the_root_signs_for_no_public_server() {
        assert!(!is_accepted(&["bank.example"], "bank.example"));
        assert!(!is_accepted(&["8.8.8.8"], "8.8.8.8"));
    }

    #[test]
    fn a_root_is_read_back_only_with_its_own_key() {
        let domains: BTreeSet<String> = ["internal".into(), "shops.example".into()].into();
        let [root, other] = [(); 2].map(|()| Certified::root(&domains, VALIDITY).unwrap());
        let file = root.to_pem().unwrap().replace('\n', "\r\n");
        let der = &pem::certificates(file.as_bytes()).unwrap()[0];

        let read = Certified::read_root(&pem::private_key(file.as_bytes()).unwrap(), der).unwrap();
        assert_eq!((&read.certificate, &read.key), (&root.certificate, &root.key));
        let terms = read.terms().unwrap();
        assert_eq!((terms.domains, terms.expires), (domains, VALIDITY.expires));

        let foreign = pem::private_key(other.to_pem().unwrap().as_bytes()).unwrap();
        assert!(Certified::read_root(&foreign, der).is_err());
    }
}
