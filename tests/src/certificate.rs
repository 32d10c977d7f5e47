//! Certificates for HTTPS, as an operator has them in two files.

use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, KeyPair};

/// A self-signed certificate and its key.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The file of the certificate.
    pub file: PathBuf,
    /// The file of its private key.
    pub key: PathBuf,
}

impl Certificate {
    /// Generates a certificate for `host`, and writes its files into `folder`.
    pub fn write(folder: &Path, host: &str) -> Self {
        std::fs::create_dir_all(folder).expect("a folder can be made");
        let key = KeyPair::generate().expect("a key can be made");
        let params = CertificateParams::new([host.into()]).expect("it is the name of a host");
        let certificate = params.self_signed(&key).expect("a key signs itself");
        let written = Self { file: folder.join("cert.pem"), key: folder.join("key.pem") };
        std::fs::write(&written.file, certificate.pem()).expect("the folder can be written");
        std::fs::write(&written.key, key.serialize_pem()).expect("the folder can be written");
        written
    }
}
