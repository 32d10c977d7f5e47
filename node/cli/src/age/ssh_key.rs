//! Writes Ed25519 keys in the formats of OpenSSH.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use wattle_contracts::key::SigningKey;
use zeroize::Zeroizing;

const ALGORITHM: &str = "ssh-ed25519";

/// Capacity of the buffers with a private key, in bytes. One that grew would leave a copy behind.
const CAPACITY: usize = 512;

/// Size of the data in one line of Base64, in bytes.
const LINE_BYTES: usize = 48;

/// The private section is padded to a multiple of this size, in bytes.
const BLOCK_BYTES: usize = 8;

/// A public key, as in `authorized_keys`.
pub(super) fn recipient(public: &[u8; 32]) -> String {
    format!("{ALGORITHM} {}", STANDARD.encode(public_section(public)))
}

/// The file of a private key without a passphrase.
pub(crate) fn identity(key: &SigningKey) -> Zeroizing<String> {
    let public = public_section(&key.public());

    let mut private = Zeroizing::new(Vec::<u8>::with_capacity(CAPACITY));
    // Two equal numbers, by which a reader checks a passphrase.
    private.extend_from_slice(&[0; 8]);
    private.extend_from_slice(&public);
    put_field(&mut private, &Zeroizing::new([key.seed().as_slice(), &key.public()].concat()));
    put_field(&mut private, b"wattle operator");
    let padding = private.len().next_multiple_of(BLOCK_BYTES) - private.len();
    private.extend((1_u8..).take(padding));

    let mut file = Zeroizing::new(Vec::<u8>::with_capacity(CAPACITY));
    file.extend_from_slice(b"openssh-key-v1\0");
    // The cipher, the key derivation and its options, and then the number of keys.
    for field in ["none", "none", ""] {
        put_field(&mut file, field.as_bytes());
    }
    file.extend_from_slice(&1_u32.to_be_bytes());
    put_field(&mut file, &public);
    put_field(&mut file, &private);

    let mut text = Zeroizing::new(String::with_capacity(CAPACITY));
    text.push_str("-----BEGIN OPENSSH PRIVATE KEY-----\n");
    for line in file.chunks(LINE_BYTES) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text.push_str("-----END OPENSSH PRIVATE KEY-----\n");
    text
}

fn public_section(public: &[u8; 32]) -> Vec<u8> {
    let mut section = Vec::new();
    put_field(&mut section, ALGORITHM.as_bytes());
    put_field(&mut section, public);
    section
}

fn put_field(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}
