//! A compromised node that sends arbitrary responses to the CLI.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use wattle_tests::TestMesh;
use wattle_tests::command::{Answer, wattle};

/// The raw response in which the node at `socket` drafts a record that sets `value`.
async fn draft(socket: &Path, value: &str) -> Vec<u8> {
    let body = format!("{{\"values\":{{\"currency\":\"{value}\"}},\"ahead\":true}}");
    let head = "PATCH /v1/config/shop/basket HTTP/1.1\r\nhost: localhost\r\nwattle-draft: 1\r\n\
                content-type: application/json\r\nconnection: close\r\n";
    let mut stream = UnixStream::connect(socket).await.unwrap();
    let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut said = Vec::new();
    stream.read_to_end(&mut said).await.unwrap();
    assert!(said.starts_with(b"HTTP/1.1 202 "), "{}", String::from_utf8_lossy(&said));
    said
}

/// Responds to every request with `answer`, and records the requests.
fn answer_all(socket: &Path, answer: Vec<u8>) -> Arc<Mutex<Vec<String>>> {
    let listener = UnixListener::bind(socket).unwrap();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&asked);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut start = [0; 4096];
            let length = stream.read(&mut start).await.unwrap();
            let text = String::from_utf8_lossy(&start[..length]).into_owned();
            notes.lock().unwrap().push(text.lines().next().unwrap_or_default().to_owned());
            stream.write_all(&answer).await.unwrap();
            stream.shutdown().await.unwrap();
            // Closing with unread data would reset the connection before the response arrives.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    asked
}

#[tokio::test]
async fn a_compromised_node_gets_only_the_requested_records_signed() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("near").start().await;
    let admin = mesh.admin(&node).await;
    let dollars = draft(&node.data().join("api.sock"), "USD").await;
    let taken_over = mesh.folder().join("taken-over");
    std::fs::create_dir(&taken_over).unwrap();
    let asked = answer_all(&taken_over.join("api.sock"), dollars);
    let ask = async |args: &[&str]| -> Answer {
        let with = ["--data".as_ref(), taken_over.as_os_str()];
        let key = ["--operator-key".as_ref(), admin.as_os_str()];
        wattle(args.iter().map(OsStr::new).chain(with).chain(key)).await
    };

    // A read-only command signs nothing, whatever the response.
    let said = ask(&["nodes"]).await.refused();
    assert!(said.contains("do not trust it"), "{said}");
    // Nor does a command that asked for a different change.
    let said = ask(&["config", "put", "shop/basket", "currency=EUR", "--ahead"]).await.refused();
    assert!(said.contains("differs from your request"), "{said}");
    let heard = std::mem::take(&mut *asked.lock().unwrap());
    assert_eq!(heard, ["GET /v1/nodes HTTP/1.1", "PATCH /v1/config/shop/basket HTTP/1.1"]);

    // The command that did ask for this change signs the same draft.
    ask(&["config", "put", "shop/basket", "currency=USD", "--ahead"]).await.ok();
    assert_eq!(asked.lock().unwrap().last().unwrap(), "POST /v1/records HTTP/1.1");
}
