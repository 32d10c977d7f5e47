use super::fixture::Pair;
use super::*;

fn load(files: &CertificateFiles) -> Result<Certificate, String> {
    let parsed =
        files.read().and_then(|read| files.parse(&read, &wattle_mesh_net::ring_provider()));
    parsed.map_err(|error| format!("{error:#}"))
}

#[test]
fn keys_are_accepted_in_every_common_format() {
    let folder = tempfile::tempdir().unwrap();
    let files = Pair::new("shop.example").write(folder.path());
    load(&files).unwrap();
    for (certificate, key) in [
        (include_str!("testdata/rsa.crt"), include_str!("testdata/rsa-key.pem")),
        (include_str!("testdata/ec.crt"), include_str!("testdata/ec-key.pem")),
    ] {
        fs::write(&files.certificate, certificate).unwrap();
        fs::write(&files.key, key).unwrap();
        let loaded = load(&files).unwrap();
        assert_eq!(loaded.complaint(SystemTime::now()), None);
        // Both may be in one file, too.
        fs::write(&files.key, format!("{certificate}{key}")).unwrap();
        load(&CertificateFiles { certificate: files.key.clone(), ..files.clone() }).unwrap();
    }
}

#[test]
fn an_unusable_certificate_is_refused_with_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let pair = Pair::new("shop.example");
    let files = pair.write(folder.path());
    let refused = |certificate: &str, key: &str| {
        fs::write(&files.certificate, certificate).unwrap();
        fs::write(&files.key, key).unwrap();
        load(&files).unwrap_err()
    };
    let encrypted = pair.key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let old = pair.key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1);
    let version_1 = include_str!("testdata/version-1.crt").to_owned();
    for (certificate, key, cause) in [
        (&version_1, &include_str!("testdata/ec-key.pem").to_owned(), "must be X.509 version 3"),
        (&pair.certificate, &Pair::new("b").key, "does not belong to the first certificate"),
        (&pair.certificate, &encrypted, "openssl pkey"),
        (&pair.certificate, &old, "is encrypted"),
        (&pair.certificate, &pair.certificate, "there is no private key in"),
        (&pair.key, &pair.key, "there is no certificate in"),
        (&pair.certificate, &String::new(), "there is no private key in"),
        (&"-----BEGIN CERTIFICATE-----\n?".to_owned(), &pair.key, "cert.pem"),
    ] {
        let why = refused(certificate, key);
        assert!(why.contains(cause), "{why}");
    }
    fs::remove_file(&files.key).unwrap();
    let why = load(&files).unwrap_err();
    assert!(why.contains("key.pem: No such file"), "{why}");
    let files = CertificateFiles { certificate: folder.path().into(), ..files };
    assert!(load(&files).unwrap_err().contains("it is not a file"));
}

#[test]
fn a_certificate_is_to_be_replaced_before_clients_refuse_it() {
    let folder = tempfile::tempdir().unwrap();
    let mut certificate = load(&Pair::new("a").write(folder.path())).unwrap();
    let day = |number: u64| UNIX_EPOCH + Duration::from_secs(number * 24 * 3600);
    for (days, at, complaint) in [
        (90, 99, Some("it is not valid before 1970-04-11T00:00:00Z")),
        (90, 101, None),
        (90, 175, None),
        (90, 177, Some("it expires on 1970-07-10T00:00:00Z")),
        (90, 191, Some("it expired on 1970-07-10T00:00:00Z")),
        // The warning period scales with the lifetime for short-lived certificates, and is capped for long-lived ones.
        (6, 104, None),
        (6, 105, Some("it expires on 1970-04-17T00:00:00Z")),
        (3650, 3700, None),
    ] {
        (certificate.begins, certificate.ends) = (day(100), day(100 + days));
        assert_eq!(certificate.complaint(day(at)).as_deref(), complaint);
    }
}
