//! The certificate authorities that this machine trusts.

use rustls::RootCertStore;

/// Loads the system's root certificates. The store is empty if the system has none.
pub fn of_this_machine() -> RootCertStore {
    let mut authorities = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    _ = authorities.add_parsable_certificates(found.certs);
    if authorities.is_empty() {
        tracing::info!(
            "this machine trusts no certificate authority, so outgoing HTTPS requests will fail: \
             on Debian, install ca-certificates"
        );
    }
    authorities
}
