//! TLS as libp2p specifies it: each side presents one certificate, in which its host key signs the
//! handshake key.
//!
//! Admission decides whether the owner of a certificate is a member.

mod certificate;
mod key_exchange;

use std::io;
use std::sync::Arc;

use libp2p::PeerId;
use libp2p::identity::Keypair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, cipher_suite, kx_group};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};

pub(super) use certificate::ForeignCertificate;
use certificate::{SCHEMES, check_signature, generate, owner};
use key_exchange::X25519MlKem768;

const ALPN: &[u8] = b"libp2p";

/// The cipher that is faster on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cipher {
    Aes,
    ChaCha,
}

impl Cipher {
    /// Without hardware support, AES is slow and hard to protect against timing attacks.
    pub(super) fn of_this_machine() -> Self {
        #[cfg(target_arch = "x86_64")]
        let has_aes = is_x86_feature_detected!("aes") && is_x86_feature_detected!("pclmulqdq");
        #[cfg(target_arch = "aarch64")]
        let has_aes = std::arch::is_aarch64_feature_detected!("aes");
        #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
        let has_aes = false;
        if has_aes { Self::Aes } else { Self::ChaCha }
    }

    fn provider(self) -> Arc<CryptoProvider> {
        let aes = cipher_suite::TLS13_AES_256_GCM_SHA384;
        let chacha = cipher_suite::TLS13_CHACHA20_POLY1305_SHA256;
        let mut cipher_suites = match self {
            Self::Aes => vec![aes, chacha],
            Self::ChaCha => vec![chacha, aes],
        };
        // QUIC uses this suite for the initial packets of every handshake (RFC 9001, section 5.2).
        cipher_suites.push(cipher_suite::TLS13_AES_128_GCM_SHA256);
        Arc::new(CryptoProvider { cipher_suites, ..crypto_provider() })
    }
}

/// The cryptography of `ring` alone, for connections to other servers and for checking certificates.
#[expect(deprecated, reason = "its replacement is a second cryptography library: see decision 66")]
pub fn ring_provider() -> CryptoProvider {
    // A client sends a share of the first group. That of P-384 is larger and slower, and fewer servers accept it.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

/// The cryptography between nodes and at gateways: that of `ring`, with a post-quantum key exchange as the first choice.
pub fn crypto_provider() -> CryptoProvider {
    let mut provider = ring_provider();
    provider.kx_groups.insert(0, &X25519MlKem768);
    provider
}

/// The client and server configurations for the node with this key. AES is used if both ends prefer it.
pub(super) fn configs(
    keypair: &Keypair,
    preferred: Cipher,
) -> io::Result<(ClientConfig, ServerConfig)> {
    let provider = preferred.provider();
    let (certificate, key) = generate(keypair)?;
    let key = provider.key_provider.load_private_key(key).map_err(io::Error::other)?;
    let own = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key)));

    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::default()))
        .with_client_cert_resolver(own.clone());
    client.alpn_protocols = vec![ALPN.to_vec()];

    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(Arc::new(Verifier::default()))
        .with_cert_resolver(own);
    server.alpn_protocols = vec![ALPN.to_vec()];
    server.ignore_client_order = preferred == Cipher::ChaCha;
    Ok((client, server))
}

/// Offers what a web server needs in order to present its certificate. That is still refused, but
/// then the error can name it, and with it whoever intercepts TLS.
pub(super) fn offer_what_web_servers_need(client: &mut ClientConfig) {
    client.alpn_protocols.push(b"http/1.1".to_vec());
    client.dangerous().set_certificate_verifier(Arc::new(Verifier { offers_rsa: true }));
}

/// The peer that has presented these certificates in a completed handshake.
pub(super) fn peer(shown: Option<&[CertificateDer<'_>]>) -> io::Result<PeerId> {
    match shown {
        Some([shown]) => owner(shown).map_err(io::Error::other),
        _ => Err(io::Error::other("the peer presented no certificate")),
    }
}

/// Applies the same checks to clients and servers.
#[derive(Debug, Default)]
struct Verifier {
    offers_rsa: bool,
}

fn check_chain(own: &CertificateDer<'_>, issuers: &[CertificateDer<'_>]) -> Result<(), Error> {
    certificate::check_is_libp2p(own)?;
    match issuers {
        [] => owner(own).map(drop),
        _ => Err(Error::General("expected a single certificate, not a chain".into())),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_chain(own, issuers).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let rsa = self.offers_rsa.then_some(SignatureScheme::RSA_PSS_SHA256);
        SCHEMES.into_iter().chain(rsa).collect()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_chain(own, issuers).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{
        CipherSuite, ClientConnection, Connection, HandshakeKind, NamedGroup, ServerConnection,
    };

    use super::*;

    /// Both ends after a handshake in memory.
    fn shake(client: ClientConfig, server: ServerConfig) -> Result<[Connection; 2], Error> {
        let client = ClientConnection::new(Arc::new(client), "l".try_into().unwrap())?;
        let mut ends = [client.into(), ServerConnection::new(Arc::new(server))?.into()];
        for _ in 0..4 {
            let [from, to]: &mut [Connection; 2] = &mut ends;
            let mut said = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut said).unwrap();
            }
            let mut said = said.as_slice();
            while !said.is_empty() {
                to.read_tls(&mut said).unwrap();
                to.process_new_packets()?;
            }
            ends.reverse();
        }
        assert!(ends.iter().all(|end| !end.is_handshaking()));
        Ok(ends)
    }

    fn node(preferred: Cipher) -> (ClientConfig, ServerConfig) {
        configs(&Keypair::generate_ed25519(), preferred).unwrap()
    }

    fn suite(client: ClientConfig, server: ServerConfig) -> CipherSuite {
        shake(client, server).unwrap()[0].negotiated_cipher_suite().unwrap().suite()
    }

    #[test]
    fn aes_is_used_only_if_both_ends_prefer_it() {
        use Cipher::{Aes, ChaCha};
        assert_eq!(suite(node(Aes).0, node(Aes).1), CipherSuite::TLS13_AES_256_GCM_SHA384);
        for (dials, listens) in [(Aes, ChaCha), (ChaCha, Aes), (ChaCha, ChaCha)] {
            let taken = suite(node(dials).0, node(listens).1);
            assert_eq!(taken, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);
        }
    }

    #[test]
    fn tls_interoperates_with_libp2p_both_ways_and_identifies_each_peer() {
        let [ours, theirs] = [(); 2].map(|()| Keypair::generate_ed25519());
        let (client, server) = configs(&ours, Cipher::Aes).unwrap();
        let other = |end: &Connection| owner(&end.peer_certificates().unwrap()[0]).unwrap();
        let ids = [&theirs, &ours].map(|key| key.public().to_peer_id());

        let [we, they] = shake(client, libp2p::tls::make_server_config(&theirs).unwrap()).unwrap();
        assert_eq!([other(&we), other(&they)], ids);
        let client = libp2p::tls::make_client_config(&theirs, None).unwrap();
        let [they, we] = shake(client, server).unwrap();
        assert_eq!([other(&we), other(&they)], ids);
    }

    /// Nodes up to 0.3 use the same implementation of the key exchange as libp2p.
    #[test]
    fn the_key_exchange_is_post_quantum_among_nodes_and_with_libp2p() {
        let theirs = Keypair::generate_ed25519();
        let pairs = [
            (node(Cipher::Aes).0, node(Cipher::Aes).1),
            (node(Cipher::Aes).0, libp2p::tls::make_server_config(&theirs).unwrap()),
            (libp2p::tls::make_client_config(&theirs, None).unwrap(), node(Cipher::Aes).1),
        ];
        for (client, server) in pairs {
            let [client, _] = shake(client, server).unwrap();
            let group = client.negotiated_key_exchange_group().unwrap().name();
            assert_eq!(group, NamedGroup::X25519MLKEM768);
        }
    }

    #[test]
    fn a_peer_without_the_post_quantum_key_exchange_costs_no_round_trip() {
        let (certificate, key) = generate(&Keypair::generate_ed25519()).unwrap();
        let key = ring_provider().key_provider.load_private_key(key).unwrap();
        let own = SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key));
        // With P-384, rustls would insist on that, whatever the client has sent.
        let kx_groups = vec![kx_group::SECP256R1, kx_group::X25519];
        let provider = CryptoProvider { kx_groups, ..ring_provider() };
        let server = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(own));

        let [client, _] = shake(node(Cipher::Aes).0, server).unwrap();
        assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519);
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
    }

    #[test]
    fn the_certificate_of_another_or_a_chain_is_refused_by_both_sides() {
        let made = || generate(&Keypair::generate_ed25519()).unwrap();
        let ((own, key), (other, _)) = (made(), made());
        let key = ring_provider().key_provider.load_private_key(key).unwrap();
        for shown in [vec![other.clone()], vec![own, other]] {
            let shown = Arc::new(SingleCertAndKey::from(CertifiedKey::new(shown, key.clone())));
            let (mut client, mut server) = node(Cipher::Aes);
            client.client_auth_cert_resolver = shown.clone();
            server.cert_resolver = shown;
            assert!(shake(client, node(Cipher::Aes).1).is_err());
            assert!(shake(node(Cipher::Aes).0, server).is_err());
        }
    }

    #[test]
    fn a_dialler_without_a_certificate_is_refused() {
        let mut client = ClientConfig::builder_with_provider(Cipher::Aes.provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::default()))
            .with_no_client_auth();
        client.alpn_protocols = vec![ALPN.to_vec()];
        assert_eq!(shake(client, node(Cipher::Aes).1).err(), Some(Error::NoCertificatesPresented));
    }
}
