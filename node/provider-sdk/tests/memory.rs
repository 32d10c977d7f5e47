//! Tests the example provider from the node's side.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use wattle_provider::protocol::{self, Answer, Call, FullGreeting, Request, Welcome};

struct Example {
    socket: UnixStream,
    process: Child,
    last: u64,
}

impl Example {
    fn start() -> Self {
        let test = std::env::current_exe().unwrap();
        let build = test.ancestors().find(|folder| folder.ends_with("build")).unwrap();
        let program = build.with_file_name("examples/memory");
        let (socket, theirs) = UnixStream::pair().unwrap();
        let mut command = Command::new(&program);
        command.stdin(Stdio::from(OwnedFd::from(theirs)));
        let process = command.spawn().unwrap_or_else(|error| panic!("{program:?}: {error}"));
        Self { socket, process, last: 0 }
    }

    fn send(&mut self, head: &impl serde::Serialize, data: &[&[u8]]) {
        self.socket.write_all(&protocol::frame(head, data).unwrap()).unwrap();
    }

    fn read<T: serde::de::DeserializeOwned>(&mut self) -> (T, Vec<u8>) {
        let mut prefix = [0; protocol::PREFIX];
        self.socket.read_exact(&mut prefix).unwrap();
        let (head, data) = protocol::lengths(prefix).unwrap();
        let (mut head, mut data) = (vec![0; head], vec![0; data]);
        self.socket.read_exact(&mut head).unwrap();
        self.socket.read_exact(&mut data).unwrap();
        (protocol::head(&head).unwrap(), data)
    }

    fn ask(&mut self, request: Request, data: &[&[u8]]) -> (Answer, Vec<u8>) {
        self.last += 1;
        let id = self.last;
        self.send(&Call { id, request }, data);
        let (answer, data) = self.read::<Answer>();
        assert_eq!(answer.id, id);
        (answer, data)
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_program_serves_until_it_is_drained() {
    let mut example = Example::start();
    let welcome = Welcome {
        protocol: protocol::VERSION,
        contract: "wasi:keyvalue".into(),
        provider: "shop/carts".into(),
        settings: BTreeMap::new(),
        folder: "/".into(),
    };
    example.send(&welcome, &[]);
    let (FullGreeting { greeting, features }, _) = example.read();
    assert!(greeting.protocol == protocol::VERSION && greeting.error.is_none());

    let (bucket, key) = ("b".to_owned(), "k".to_owned());
    let get = Request::Get { bucket: bucket.clone(), key: key.clone() };
    assert_eq!(example.ask(get.clone(), &[]).0.sizes, Some(vec![None]));
    example.ask(Request::Set { bucket: bucket.clone(), key: key.clone() }, &[b"41"]);
    let (answer, value) = example.ask(get, &[]);
    assert_eq!((answer.sizes, value), (Some(vec![Some(2)]), b"41".to_vec()));
    // It implements none of the optional methods.
    assert_eq!(features, [protocol::ATOMICS]);
    let swap = Request::Swap { bucket: bucket.clone(), key: key.clone(), expected: Some(2) };
    assert!(example.ask(swap, &[b"41", b"0"]).0.error.unwrap().contains("compare-and-swap"));
    let lifetime =
        example.ask(Request::TimeToLive { bucket: bucket.clone(), key: key.clone() }, &[]).0;
    assert_eq!((lifetime.exists, lifetime.number), (Some(true), None));
    let increment = Request::Increment { bucket: bucket.clone(), key, delta: 1 };
    assert_eq!(example.ask(increment, &[]).0.number, Some(42));
    let keys = vec!["a".to_owned(), "c".to_owned()];
    let set = Request::SetMany { bucket: bucket.clone(), keys, sizes: vec![1, 2] };
    assert_eq!(example.ask(set.clone(), &[b"1", b"23"]).0.error, None);
    // Data that does not match its sizes fails only this request.
    assert!(example.ask(set, &[b"1"]).0.error.is_some());
    let page = example.ask(Request::ListKeys { bucket, cursor: None }, &[]).0;
    assert_eq!(page.keys.unwrap(), ["k", "a", "c"]);
    assert_eq!(example.ask(Request::Health, &[]).0.error, None);
    assert_eq!(example.ask(Request::Drain, &[]).0.error, None);
    assert!(example.process.wait().unwrap().success());
}
