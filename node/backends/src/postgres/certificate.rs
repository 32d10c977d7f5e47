//! Verification of a server's certificate by the rules of libpq.
//!
//! The recipes in PostgreSQL's manual produce certificates that `webpki` rejects: of version 1, self-signed and marked as an
//! authority, or with the host only in the common name. They are accepted if a trusted authority has signed them directly.

use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::asn1_rs::{Any, BitString};
use x509_parser::oid_registry::{
    OID_PKCS1_SHA1WITHRSA, OID_PKCS1_SHA256WITHRSA, OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384,
    OID_SIG_ECDSA_WITH_SHA512,
};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

/// Checks as much as the `sslmode` asks for, and always that the server has the certificate's key.
#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate.
    pub(super) authorities: Option<RootCertStore>,
    pub(super) checks_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Whether `authority` has signed `certificate`, and has no name constraints that would need checking.
    fn has_signed(&self, authority: &TrustAnchor<'_>, certificate: &X509Certificate<'_>) -> bool {
        let issuer = Any::from_der(certificate.issuer().as_raw());
        if authority.name_constraints.is_some()
            || !issuer.is_ok_and(|(_, issuer)| issuer.data == &*authority.subject)
        {
            return false;
        }
        let Some((key_algorithm, key)) = key_of(authority) else { return false };
        let (signed, signature) =
            (certificate.tbs_certificate.as_ref(), &*certificate.signature_value.data);
        self.algorithms.all.iter().any(|algorithm| {
            *algorithm.public_key_alg_id() == *key_algorithm
                && algorithm.verify_signature(&key.data, signed, signature).is_ok()
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else {
            return Ok(ServerCertVerified::assertion());
        };
        let certificate = parse(der)?;
        let is_signed_directly =
            || authorities.roots.iter().any(|authority| self.has_signed(authority, &certificate));
        let is_version_1 = certificate.version() == X509Version::V1;
        if is_version_1 || (certificate.is_ca() && certificate.subject() == certificate.issuer()) {
            if !is_signed_directly() {
                return Err(CertificateError::UnknownIssuer.into());
            }
            let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
            if now < validity.not_before.timestamp() {
                return Err(CertificateError::NotValidYet.into());
            }
            if now > validity.not_after.timestamp() {
                return Err(CertificateError::Expired.into());
            }
        } else {
            let (parsed, all) = (ParsedCertificate::try_from(der)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                authorities,
                intermediates,
                now,
                all,
            )?;
        }
        if self.checks_name {
            if !matches!(certificate.subject_alternative_name(), Ok(None)) {
                verify_server_name(&ParsedCertificate::try_from(der)?, host)?;
            } else if !(has_common_name(&certificate, &host.to_str()) && is_signed_directly()) {
                return Err(CertificateError::NotValidForName.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        let key = &*certificate.public_key().subject_public_key.data;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = schemes
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        let key = certificate.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.1)
}

/// The algorithm identifier and the public key of an authority.
fn key_of<'a>(authority: &'a TrustAnchor<'_>) -> Option<(&'a [u8], BitString<'a>)> {
    let (rest, algorithm) = Any::from_der(&authority.subject_public_key_info).ok()?;
    Some((algorithm.data, BitString::from_der(rest).ok()?.1))
}

/// Whether the certificate's common name matches `host`. A leading `*` matches one label.
fn has_common_name(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    name.is_some_and(|name| match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    })
}

/// A certificate's hash for channel binding (RFC 5929, section 4.1): by the hash function of its signature, or SHA-256 if
/// that is an older one. A signature without a hash function has none.
pub(super) fn end_point(der: &[u8]) -> Option<Vec<u8>> {
    let signature = parse(der).ok()?.signature_algorithm.algorithm;
    let functions = [
        (OID_PKCS1_SHA1WITHRSA, &SHA256),
        (OID_PKCS1_SHA256WITHRSA, &SHA256),
        (OID_PKCS1_SHA384WITHRSA, &SHA384),
        (OID_PKCS1_SHA512WITHRSA, &SHA512),
        (OID_SIG_ECDSA_WITH_SHA256, &SHA256),
        (OID_SIG_ECDSA_WITH_SHA384, &SHA384),
        (OID_SIG_ECDSA_WITH_SHA512, &SHA512),
    ];
    let (_, function) = functions.into_iter().find(|(algorithm, _)| *algorithm == signature)?;
    Some(digest::digest(function, der).as_ref().to_vec())
}
