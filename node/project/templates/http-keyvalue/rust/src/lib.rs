//! Counts visits, for each path.

#[cfg(test)]
mod node_test;

use wattle_sdk::{Result, http, kv};

http::handler!(count);

fn count(request: http::Request) -> Result<String> {
    let path = request.uri().path();
    Ok(match kv::open("visits")?.increment(path, 1)? {
        1 => format!("This is the first visit to {path}.\n"),
        visits => format!("{path} was visited {visits} times.\n"),
    })
}

#[test]
fn reports_first_and_later_visits() -> Result<()> {
    let visit = || wattle_sdk::testing::request(count, "GET", "/tea", "");
    assert_eq!(visit()?.body(), "This is the first visit to /tea.\n");
    assert_eq!(visit()?.body(), "/tea was visited 2 times.\n");
    Ok(())
}
