//! nginx, as a single process.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Server, command};

/// Starts nginx with `http` in the block of that name, which must listen on `port`. Paths are relative to `folder`.
pub async fn start(folder: &Path, port: u16, http: &str) -> Server {
    let mut nginx = command("nginx");
    configure(&mut nginx, folder, http);
    Server::start("nginx", nginx, folder, &[port]).await
}

/// Writes the configuration with `http` into `folder`, and adds the arguments for it to `nginx`.
pub fn configure(nginx: &mut Command, folder: &Path, http: &str) {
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

    nginx.arg("-p").arg(folder).arg("-c").arg(file).args(["-e", "stderr"]);
}
