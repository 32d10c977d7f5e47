//! Self-signed certificates.

use std::fs;
use std::path::Path;

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::CertificateDer;

use super::CertificateFiles;

pub(in crate::gateway) struct Pair {
    pub(in crate::gateway) certificate: String,
    pub(in crate::gateway) key: String,
    pub(in crate::gateway) der: CertificateDer<'static>,
}

impl Pair {
    pub(in crate::gateway) fn new(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new([name.into()]).unwrap().self_signed(&key).unwrap();
        Self {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
            der: certificate.der().clone(),
        }
    }

    pub(in crate::gateway) fn write(&self, folder: &Path) -> CertificateFiles {
        let files =
            CertificateFiles { certificate: folder.join("cert.pem"), key: folder.join("key.pem") };
        fs::write(&files.certificate, &self.certificate).unwrap();
        fs::write(&files.key, &self.key).unwrap();
        files
    }
}
