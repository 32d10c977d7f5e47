//! Debian's nginx.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use tokio::net::TcpStream;
use wattle_tests::TestMesh;
use wattle_tests::process::Process;
use wattle_tests::wait::{PATIENCE, eventually};
use wattle_tests::{ports, requirement};

/// Starts nginx with some pages, or returns `None` if it is not installed.
pub(super) async fn start(test: &str, mesh: &TestMesh) -> Option<(Process, SocketAddr)> {
    let version = Command::new("nginx").arg("-v").stderr(Stdio::null()).status();
    if version.is_err() {
        requirement::left_out(test, "this machine has no nginx");
        return None;
    }
    let address = ports::tcp();
    let text = format!(
        r#"
daemon off;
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
}}
"#
    );
    mesh.write("page.txt", "a page of nginx");
    let config = mesh.write("nginx.conf", text);
    let folder = config.parent().unwrap();
    let mut command = Command::new("nginx");
    command.arg("-p").arg(folder).arg("-c").arg(&config).args(["-e", "stderr"]);
    let process = Process::start(command, &folder.join("nginx.log"));
    eventually("nginx listens", PATIENCE, async || {
        TcpStream::connect(address).await.map(drop).map_err(|error| error.to_string())
    })
    .await;
    Some((process, address))
}
