//! nginx, as a single process.

use std::fs;
use std::path::Path;

use super::{Server, command};

/// Starts nginx with `http` in the block of that name, which must listen on `port`. Paths are relative to `folder`.
pub async fn start(folder: &Path, port: u16, http: &str) -> Server {
    let text = format!(
        "daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
access_log off;
client_body_temp_path body;
proxy_temp_path proxy;
fastcgi_temp_path fastcgi;
uwsgi_temp_path uwsgi;
scgi_temp_path scgi;
{http}
}}
"
    );
    let file = folder.join("nginx.conf");
    fs::write(&file, text).unwrap();

    let mut nginx = command("nginx");
    nginx.arg("-p").arg(folder).arg("-c").arg(file).args(["-e", "stderr"]);
    Server::start("nginx", nginx, folder, &[port]).await
}
