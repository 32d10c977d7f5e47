use proptest::prelude::*;

use super::*;

fn hosts(url: &str) -> Vec<String> {
    Address::parse(url).unwrap().hosts.iter().map(ToString::to_string).collect()
}

fn refusal(url: &str) -> String {
    Address::parse(url).err().expect(url).to_string()
}

#[test]
fn a_url_means_what_it_means_to_libpq() {
    let url = "postgres://shop:a?b%40@one.example:6000,two.example/carts?sslmode=verify-full&\
               application_name=x&sslrootcert=system&client_encoding=utf-8&gssencmode=disable&\
               keepalives_count=3&connect_timeout=9";
    assert_eq!(hosts(url), ["one.example:6000", "two.example:5432"]);
    let address = Address::parse(url).unwrap();
    assert_eq!((&*address.user, address.database.as_deref()), ("shop", Some("carts")));
    assert_eq!(address.password.as_deref(), Some(&b"a?b@"[..]));
    assert_eq!(address.application_name.as_deref(), Some("x"));
    assert_eq!(address.security.mode, Some(SslMode::VerifyFull));
    assert!(address.security.trusts_system);
    assert_eq!(address.keepalive.count, Some(3));
    assert_eq!(address.connect_timeout, Some(Duration::from_secs(9)));
    assert_eq!(address.effective_target(), TargetSessionAttrs::ReadWrite);

    let address = Address::parse("postgresql://shop@one.example").unwrap();
    assert!(address.effective_target() == TargetSessionAttrs::Any && address.expects_writes());
    let address = Address::parse("postgres://shop@a,b/?target_session_attrs=any").unwrap();
    assert!(address.effective_target() == TargetSessionAttrs::Any && !address.expects_writes());

    assert_eq!(hosts("postgres://shop@[::1]:6000,[::2]"), ["[::1]:6000", "[::2]:5432"]);
    assert_eq!(hosts("postgres://shop@a,b/shop?port=6000"), ["a:6000", "b:6000"]);
    assert_eq!(hosts("postgres://shop@/shop?host=a&host=b&port=1,2"), ["a:1", "b:2"]);
    assert_eq!(hosts("postgres://shop@/shop?hostaddr=127.0.0.1"), ["127.0.0.1:5432"]);
    let address = Address::parse("postgres://%2Frun%2Fpostgresql/shop?user=shop@site").unwrap();
    assert_eq!(address.user, "shop@site");
    assert_eq!(address.hosts[0].unix_socket(), Some("/run/postgresql/.s.PGSQL.5432".into()));
}

#[test]
fn an_unusable_url_is_refused_with_the_reason() {
    for (url, part) in [
        ("db.example", "postgres://shop@db.example"),
        ("host=db.example user=shop", "postgres://shop@db.example"),
        ("postgres://db.example/shop", "names no user"),
        ("postgres://shop@db.example/shop?user=", "names no user"),
        ("postgres://shop@/shop", "names no host"),
        ("postgres://shop@db.example:port/shop", "`port`"),
        ("postgres://shop@db.example/shop?retries=3", "`retries`"),
        ("postgres://shop@db.example/shop?sslmode=on", "disable, allow, prefer"),
        ("postgres://shop@db.example/shop?sslrootcert=/ca.crt", "PROVIDER authority --file"),
        ("postgres://shop@db.example/shop?sslcert=/shop.crt", "PROVIDER certificate --file"),
        ("postgres://shop@db.example/shop?sslkey=/shop.key", "PROVIDER key --file"),
        ("postgres://shop@db.example/shop?gssencmode=require", "GSSAPI"),
        ("postgres://shop@db.example/shop?client_encoding=LATIN1", "must be UTF8"),
        ("postgres://shop@db.example/shop?sslnegotiation=direct", "sslmode=require"),
        ("postgres://shop@db.example/shop?ssl_max_protocol_version=TLSv1", "TLSv1.2"),
        ("postgres://shop@/shop?host=a&host=b&port=1,2,3", "as many hosts"),
    ] {
        assert!(refusal(url).contains(part), "{url}: {}", refusal(url));
    }
    for password in ["se@cret", "se@cret/1"] {
        let why = refusal(&format!("postgres://shop:{password}@db.example/shop"));
        assert!(why.contains("%40") && !why.contains("cret"), "{why}");
    }
}

proptest! {
    #[test]
    fn any_accepted_url_has_a_user_and_a_host(rest in r"([a1ü:@/?&=,%\[\]]|host=|port=|user=){0,16}") {
        if let Ok(address) = Address::parse(&format!("postgres://{rest}")) {
            prop_assert!(!address.user.is_empty() && !address.hosts.is_empty());
            prop_assert!(address.hosts.iter().all(|host| !host.name.is_empty()));
        }
    }

    #[test]
    fn an_escaped_login_is_preserved(user in "[^\0]{1,12}", password in ".{1,12}") {
        let escape = |text| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
        let url = format!("postgres://{}:{}@db.example", escape(&user), escape(&password));
        let address = Address::parse(&url).unwrap();
        prop_assert_eq!((address.user, address.password), (user, Some(password.into_bytes())));
    }
}
