//! Debian's nginx.

use std::net::SocketAddr;

use wattle_tests::servers::{self, Server};
use wattle_tests::{TestMesh, ports};

/// Starts nginx with some pages, or returns `None` if it is not installed.
pub(super) async fn start(test: &str, mesh: &TestMesh) -> Option<(Server, SocketAddr)> {
    if !servers::is_installed(test, "nginx") {
        return None;
    }
    let address = ports::tcp();
    let config = format!(
        r#"
server {{
    listen {address};
    root .;
    location /asked {{
        return 200 "$request_method length=$http_content_length coding=$http_transfer_encoding host=$http_host";
    }}
    location /moved {{ return 301 /asked; }}
    location /small {{ client_max_body_size 3; proxy_pass http://{address}/asked; }}
    location /upload {{ proxy_pass http://{address}/asked; }}
}}
"#
    );
    mesh.write("page.txt", "a page of nginx");
    Some((servers::nginx::start(mesh.folder(), address.port(), &config).await, address))
}
