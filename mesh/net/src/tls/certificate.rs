//! Generates and verifies TLS certificates as libp2p specifies, but does not check their dates.
//!
//! libp2p's certificates are valid from 1975, and its own verifier checks that against the system
//! clock, so a machine that boots in 1970 could not connect. Admission decides whether a node is a
//! member at the current time.

use std::io;
use std::sync::Arc;

use libp2p::PeerId;
use libp2p::identity::{Keypair, PublicKey};
use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, PKCS_ECDSA_P256_SHA256,
    PublicKeyData as _,
};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use x509_parser::asn1_rs::{FromDer as _, OctetString, Sequence};
use x509_parser::certificate::X509Certificate;

/// The supported signature schemes. [`generate`] uses the first.
pub(super) const SCHEMES: [SignatureScheme; 3] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
];

/// The OID of libp2p's public key extension.
const EXTENSION_ARCS: [u64; 9] = [1, 3, 6, 1, 4, 1, 53594, 1, 1];

/// The same in DER.
const EXTENSION: [u8; 10] = [0x2b, 6, 1, 4, 1, 0x83, 0xa2, 0x5a, 1, 1];

/// The host key signs this prefix, followed by the certificate's public key.
const SIGNING_PREFIX: &[u8] = b"libp2p-tls-handshake:";

/// Maximum length of a name from a certificate in an error, in characters.
const MAX_NAME: usize = 120;

/// The certificate of something other than a node.
#[derive(Debug, thiserror::Error)]
#[error("its certificate is for `{subject}`, issued by `{issuer}`")]
pub(crate) struct ForeignCertificate {
    subject: String,
    issuer: String,
}

/// Generates a key for handshakes, and a self-signed certificate in which the host key signs it.
pub(super) fn generate(
    host: &Keypair,
) -> io::Result<(CertificateDer<'static>, PrivateKeyDer<'static>)> {
    let key = rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
    let signed = [SIGNING_PREFIX, &key.subject_public_key_info()].concat();
    let signature = host.sign(&signed).map_err(io::Error::other)?;

    // A sequence of two octet strings, which `host_key_owner` reads.
    let proof = yasna::encode_der(&(host.public().encode_protobuf(), signature));
    let mut extension = CustomExtension::from_oid_content(&EXTENSION_ARCS, proof);
    extension.set_criticality(true);

    let mut contents = CertificateParams::default();
    contents.distinguished_name = DistinguishedName::new();
    contents.custom_extensions = vec![extension];
    let certificate = contents.self_signed(&key).map_err(io::Error::other)?;
    Ok((certificate.into(), PrivateKeyDer::Pkcs8(key.serialize_der().into())))
}

/// Fails with [`ForeignCertificate`] if the certificate lacks libp2p's extension.
pub(super) fn check_is_libp2p(shown: &CertificateDer<'_>) -> Result<(), Error> {
    let certificate = parse(shown)?;
    if certificate.extensions().iter().any(|one| one.oid.as_bytes() == EXTENSION) {
        return Ok(());
    }
    // The names are untrusted, and end up in the log.
    let [subject, issuer] = [certificate.subject(), certificate.issuer()]
        .map(|name| name.to_string().chars().filter(|c| !c.is_control()).take(MAX_NAME).collect());
    let foreign = ForeignCertificate { subject, issuer };
    Err(CertificateError::Other(OtherError(Arc::new(foreign))).into())
}

/// Verifies a certificate, and returns the peer whose host key has signed its key.
pub(super) fn owner(shown: &CertificateDer<'_>) -> Result<PeerId, Error> {
    let certificate = parse(shown)?;
    let key = certificate.public_key();
    let schemes = super::ring_provider().signature_verification_algorithms.mapping.iter();
    let algorithms = schemes.filter(|(scheme, _)| SCHEMES.contains(scheme));
    let is_self_signed = algorithms.filter_map(|(_, all)| all.first()).any(|algorithm| {
        let (signed, signature) = (&certificate.tbs_certificate, &certificate.signature_value.data);
        algorithm.verify_signature(&key.subject_public_key.data, signed.as_ref(), signature).is_ok()
    });
    if !is_self_signed {
        return Err(CertificateError::BadSignature.into());
    }
    host_key_owner(extension(&certificate)?, key.raw)
}

/// Checks that the peer has signed the handshake with the key of its certificate.
pub(super) fn check_signature(
    message: &[u8],
    shown: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    if !SCHEMES.contains(&signed.scheme) {
        return Err(CertificateError::BadSignature.into());
    }
    let certificate = parse(shown)?;
    let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
    let algorithms = super::ring_provider().signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms)
}

fn parse<'a>(shown: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    match X509Certificate::from_der(shown) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// The value of libp2p's extension, which must be there once, and be the only critical one.
fn extension<'a>(certificate: &X509Certificate<'a>) -> Result<&'a [u8], Error> {
    let (ours, others): (Vec<_>, Vec<_>) =
        certificate.extensions().iter().partition(|one| one.oid.as_bytes() == EXTENSION);
    match ours.as_slice() {
        _ if others.iter().any(|one| one.critical) => {
            Err(CertificateError::UnhandledCriticalExtension.into())
        }
        [one] => Ok(one.value),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// The owner of the host key in `extension`, if that has signed `certificate_key`.
fn host_key_owner(extension: &[u8], certificate_key: &[u8]) -> Result<PeerId, Error> {
    let read = || {
        let (_, sequence) = Sequence::from_der(extension).ok()?;
        let (rest, key) = OctetString::from_der(&sequence.content).ok()?;
        let (_, signature) = OctetString::from_der(rest).ok()?;
        Some((PublicKey::try_decode_protobuf(key.as_ref()).ok()?, signature.as_ref().to_vec()))
    };
    let (host_key, signature) = read().ok_or(CertificateError::BadEncoding)?;
    if !host_key.verify(&[SIGNING_PREFIX, certificate_key].concat(), &signature) {
        return Err(CertificateError::UnknownIssuer.into());
    }
    Ok(host_key.to_peer_id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_key_vouches_only_for_the_key_that_it_has_signed() {
        let host = Keypair::generate_ed25519();
        let [own, other] = [(); 2].map(|()| generate(&host).unwrap().0);
        assert_eq!(owner(&own), Ok(host.public().to_peer_id()));
        let (own, other) = (parse(&own).unwrap(), parse(&other).unwrap());
        let copied = host_key_owner(extension(&own).unwrap(), other.public_key().raw);
        assert_eq!(copied, Err(CertificateError::UnknownIssuer.into()));
    }

    #[test]
    fn a_tampered_or_truncated_certificate_is_refused() {
        let (good, _) = generate(&Keypair::generate_ed25519()).unwrap();
        let signed = parse(&good).unwrap().tbs_certificate.as_ref().len();
        // The signed part follows a header of four bytes.
        for at in 4..4 + signed {
            let mut bytes = good.to_vec();
            assert!(owner(&bytes[..at].into()).is_err(), "{at}");
            bytes[at] ^= 1;
            assert!(owner(&bytes.into()).is_err(), "{at}");
        }
    }
}
