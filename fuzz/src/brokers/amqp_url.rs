//! The setting `url` of an AMQP provider.

use wattle_node_backends::amqp_urls;

/// An accepted list has a server for each URL, and no login. Its virtual host is a name of AMQP, and survives a round trip.
pub fn holds(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let Some((servers, vhost)) = amqp_urls(text) else { return };
    assert_eq!(servers, text.split(',').count());
    // Text after `#` belongs to no part that is read.
    assert!(!text.contains('@') || text.contains('#'));

    let Some(vhost) = vhost else { return };
    assert!((1..=255).contains(&vhost.len()) && !vhost.contains('\0'));
    let mut url = String::from("amqp://a/");
    url.extend(vhost.bytes().map(|byte| format!("%{byte:02x}")));
    assert_eq!(amqp_urls(&url), Some((1, Some(vhost))));
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"amqp://a:1/%2f".to_vec(),
        b"amqp://a/north%20shop, amqps://[::1]".to_vec(),
        b"amqp://ann:secret@a/x".to_vec(),
    ]
}
