//! The entry points of the fuzz targets `amqp` and `amqp_url`.

use std::slice::Chunks;

use super::deliveries::Rewriter;
use super::url::Urls;

/// The frames that the library gets for the bytes from a broker. `None` if those would end the connection.
pub fn amqp_frames(chunks: Chunks<'_, u8>) -> Option<Vec<u8>> {
    let mut rewriter = Rewriter::default();
    for chunk in chunks {
        rewriter.push(chunk).ok()?;
    }
    Some(rewriter.output.to_vec())
}

/// The number of servers and the virtual host in the setting `url`. `None` if it is refused.
pub fn amqp_urls(urls: &str) -> Option<(usize, Option<String>)> {
    Urls::parse(urls).ok().map(|urls| (urls.servers.len(), urls.vhost))
}
