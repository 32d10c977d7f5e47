//! A private certificate authority for tests, with a server and a client certificate.

use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

/// A certificate and its private key, in PEM.
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// A certificate authority, and the certificates that it has issued.
pub struct TestAuthority {
    /// The authority's own certificate, in PEM.
    pub certificate: String,
    /// Valid for `localhost` and `127.0.0.1`.
    pub server: Identity,
    /// Its common name is [`Self::CLIENT_NAME`].
    pub client: Identity,
}

impl TestAuthority {
    /// The common name of the client certificate.
    pub const CLIENT_NAME: &str = "wattle";

    /// Generates new keys and certificates.
    #[allow(clippy::new_without_default, reason = "no two are alike")]
    pub fn new() -> Self {
        let params = |common_name: &str, hosts: &[&str]| {
            let hosts: Vec<String> = hosts.iter().map(|host| (*host).into()).collect();
            let mut params = CertificateParams::new(hosts).unwrap();
            params.distinguished_name.push(DnType::CommonName, common_name);
            params
        };
        let authority_key = KeyPair::generate().unwrap();
        let mut authority = params("Test authority", &[]);
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let authority = CertifiedIssuer::self_signed(authority, authority_key).unwrap();
        let issue = |mut params: CertificateParams, purpose| {
            params.extended_key_usages = vec![purpose];
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &authority).unwrap();
            Identity { certificate: certificate.pem(), key: key.serialize_pem() }
        };
        let server = params("localhost", &["localhost", "127.0.0.1"]);
        Self {
            certificate: authority.pem(),
            server: issue(server, ExtendedKeyUsagePurpose::ServerAuth),
            client: issue(params(Self::CLIENT_NAME, &[]), ExtendedKeyUsagePurpose::ClientAuth),
        }
    }

    /// The backend settings `authority`, `certificate` and `key`, in this order.
    pub fn settings(&self) -> [(&'static str, &str); 3] {
        [
            ("authority", &self.certificate),
            ("certificate", &self.client.certificate),
            ("key", &self.client.key),
        ]
    }

    /// Writes `ca.crt`, `server.crt`, `server.key`, `client.crt` and `client.key` into `folder`.
    pub fn write(&self, folder: &Path) {
        for (name, pem) in [
            ("ca.crt", &self.certificate),
            ("server.crt", &self.server.certificate),
            ("server.key", &self.server.key),
            ("client.crt", &self.client.certificate),
            ("client.key", &self.client.key),
        ] {
            std::fs::write(folder.join(name), pem).unwrap();
        }
    }

    /// The server's side of TLS. It requires a client certificate of this authority.
    pub fn acceptor(&self) -> TlsAcceptor {
        #[expect(deprecated, reason = "nodes use `ring` too")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        roots.add(parse(&self.certificate)).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(
                vec![parse(&self.server.certificate)],
                PrivateKeyDer::from_pem_slice(self.server.key.as_bytes()).unwrap(),
            );
        Arc::new(config.unwrap()).into()
    }
}
