//! Nothing leaves a call that has run ahead of other commits, until those are durable.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::message::{InboxEntry, InboxKey, MessageId, Published};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};
use wattle_runtime::{
    Actor, ActorConfig, CallContext, GateWait, HostServices, HttpBody, HttpOutError, HttpTimeouts,
    ImportRoute, IncomingMessage, KeyValue, KeyValueError, Limits, LogLevel, PendingCommits,
    PublishError, SqlDatabase, SqlTransaction,
};

use crate::common::{component, context, contract, engine, guest_bytes, id};

/// In virtual time, which passes only while all tasks wait.
const IDLE: Duration = Duration::from_secs(1);

const MESSAGE: MessageId = MessageId { publisher: NodeId::from_bytes([1; 32]), sequence: 7 };

/// A node, its database and its transactions. These see earlier commits, whose fate the test decides.
#[derive(Clone, Default)]
struct Host {
    events: Arc<Mutex<Vec<String>>>,
    is_durable: watch::Sender<Option<bool>>,
}

impl Host {
    fn actor(&self, guest: &str, reuse: u32) -> Arc<Actor> {
        let config = [("shop", "north"), ("tax-percent", "19")];
        let config = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let limits = Limits { reuse, ..Limits::default() };
        let config = ActorConfig { id: id("shop/till"), config, limits };
        Actor::new(&component(&engine(), &guest_bytes(guest)), config, Arc::new(self.clone()))
            .unwrap()
    }

    fn note(&self, event: impl Into<String>) {
        self.events.lock().unwrap().push(event.into());
    }

    fn take_events(&self) -> Vec<String> {
        std::mem::take(&mut self.events.lock().unwrap())
    }

    /// Runs `call` until it waits, and decides the commits. Returns its outcome, and the events before and after that.
    async fn decide<T>(
        &self,
        call: impl Future<Output = T>,
        is_durable: bool,
    ) -> (T, [Vec<String>; 2]) {
        self.is_durable.send_replace(None);
        let mut call = pin!(call);
        assert!(timeout(IDLE, &mut call).await.is_err(), "the call has not waited");
        let before = self.take_events();

        self.is_durable.send_replace(Some(is_durable));
        let outcome = call.await;
        sleep(IDLE).await;
        (outcome, [before, self.take_events()])
    }
}

fn one_row(row: Vec<SqlValue>) -> SqlReply {
    let columns: Vec<_> = (0..row.len()).map(|place| place.to_string()).collect();
    SqlReply::Rows(SqlRows { types: columns.clone(), columns, rows: vec![row] })
}

impl HostServices for Host {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        Arc::new(|| Err(CallError::new(ErrorKind::NotLinked, "no links")))
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::NoSuchStore)
    }

    fn sql(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Ok(Arc::new(self.clone()))
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, message: &str) {
        self.note(format!("log {message}"));
    }

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: http::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(ready(Err(HttpOutError::Denied)))
    }

    fn publish<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        subject: String,
        _: Vec<u8>,
        _: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        self.note(format!("publish {subject}"));
        Box::pin(ready(Ok(Some(MESSAGE))))
    }

    /// Sales have an outbox.
    fn publish_in<'a>(
        &'a self,
        (_, gate): (CallContext, GateWait),
        _: (&'a ComponentId, Vec<String>),
        subject: String,
        _: Vec<u8>,
    ) -> BoxFuture<'a, Result<Published, PublishError>> {
        Box::pin(async move {
            if subject.starts_with("sales.") {
                return Ok(Published::Staged { id: MESSAGE, transaction: 0, statements: vec![] });
            }
            gate.pass().await.map_err(|error| PublishError::Other(error.message))?;
            self.note(format!("publish {subject}"));
            Ok(Published::Sent(MESSAGE))
        })
    }
}

impl SqlDatabase for Host {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        if statement.returns_rows {
            return Box::pin(ready(Ok(one_row(vec![SqlValue::Integer(100)]))));
        }
        self.note(format!("alone {}", statement.text));
        Box::pin(ready(Ok(SqlReply::Changed(1))))
    }

    fn begin<'a>(
        &'a self,
        _: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(ready(Ok(Arc::new(self.clone()) as Arc<dyn SqlTransaction>)))
    }
}

/// Unlike a real one, its commit does not wait, so only the gate does.
impl SqlTransaction for Host {
    fn run_ahead(&self) -> Option<PendingCommits> {
        let mut is_durable = self.is_durable.subscribe();
        Some(PendingCommits::new(async move {
            let is_durable = *is_durable.wait_for(Option::is_some).await.unwrap() == Some(true);
            is_durable.then_some(()).ok_or(SqlError::new(SqlErrorKind::Unavailable, "a failover"))
        }))
    }

    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        if statement.text.starts_with("step") {
            self.note(statement.text.clone());
        }
        Box::pin(ready(match statement.text.as_str() {
            "step that fails" => Err(SqlError::new(SqlErrorKind::Constraint, "a secret row")),
            // A receipt, and an inbox's verdict on a new message.
            _ if statement.returns_rows => Ok(one_row(vec![SqlValue::Text("0".into()); 2])),
            _ => Ok(SqlReply::Changed(1)),
        }))
    }

    fn end<'a>(&'a self, _: &'a CallContext, commit: bool) -> BoxFuture<'a, Result<(), SqlError>> {
        self.note(if commit { "commit" } else { "roll-back" });
        Box::pin(ready(Ok(())))
    }
}

async fn run(clerk: &Actor, script: &str) -> Result<String, CallError> {
    let interface = contract("example:stores/script@0.1.0");
    clerk.call_wave(context(), Some(&interface), "run", &format!("{script:?}")).await
}

async fn deliver(clerk: &Actor, script: &str) -> Result<(), CallError> {
    let entry = InboxEntry {
        database: "default".into(),
        key: Some(InboxKey { stream: "books".into(), sequence: 7, outboxes: BTreeSet::new() }),
        group: "books".into(),
        declared: BTreeMap::new(),
        is_first_try: true,
        floor: 0,
        forget_below: None,
        after: Vec::new(),
        formerly: Vec::new(),
        bookmark: None,
        confined_to: BTreeSet::new(),
        is_late: false,
    };
    let message = IncomingMessage {
        subject: "sales.north".into(),
        body: script.into(),
        id: Some(MESSAGE),
        site: None,
        app: None,
        inbox: Some(entry),
        reply: None,
    };
    clerk.handle_message(context(), message).await
}

#[tokio::test(start_paused = true)]
async fn only_the_steps_of_the_transaction_itself_precede_the_commits_that_it_has_seen() {
    let host = Host::default();
    let clerk = host.actor("clerk", 1);
    let scripts: [(&str, &[&str], &[&str]); 7] = [
        ("begin; step; publish sales.north tea; commit", &["step", "commit"], &[]),
        ("begin; step that fails", &["step that fails"], &[]),
        ("begin; step; publish news tea; commit", &["step"], &["publish news", "commit"]),
        ("begin; step; roll-back; publish news tea", &["step", "roll-back"], &["publish news"]),
        ("begin; step; drop; step 2", &["step"], &["alone step 2"]),
        ("begin; step; drop; begin; step 2", &["step"], &["step 2"]),
        ("begin; print one; step; print two; commit", &["step", "commit"], &["log one", "log two"]),
    ];

    for (script, before, after) in scripts {
        let (outcome, events) = host.decide(run(&clerk, script), true).await;
        assert!(outcome.is_ok(), "{script}: {outcome:?}");
        assert_eq!(events, [before, after], "{script}");

        let (outcome, events) = host.decide(run(&clerk, script), false).await;
        let error = outcome.unwrap_err();
        assert!(
            error.kind == ErrorKind::Unreachable && !error.is_unprocessed(),
            "{script}: {error}"
        );
        assert!(error.message.contains("may be lost"), "{script}: {error}");
        assert_eq!(events, [before, &[]], "{script}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_has_seen_lost_commits_is_not_reused() {
    let host = Host::default();
    let clerk = host.actor("clerk", 100);
    for (is_durable, instances) in [(true, 1), (false, 1), (true, 2)] {
        let (outcome, _) = host.decide(run(&clerk, "begin; step; commit"), is_durable).await;
        assert_eq!(outcome.is_ok(), is_durable);
        assert_eq!(clerk.measures().instances, instances);
    }
}

#[tokio::test(start_paused = true)]
async fn an_http_response_waits_for_the_commits_that_its_handler_has_seen() {
    let host = Host::default();
    let till = host.actor("retail_till", 1);
    let sell = || {
        let request = http::Request::post("/sell/tea").body(HttpBody::empty()).unwrap();
        till.http(context(), request)
    };

    let (response, events) = host.decide(sell(), true).await;
    assert_eq!(events, [vec!["commit"], vec![]]);
    assert_eq!(response.unwrap().into_body().whole(100).await.unwrap(), "0 0 tea 119\n");

    let (response, _) = host.decide(sell(), false).await;
    assert_eq!(response.unwrap_err().kind, ErrorKind::Unreachable);
}

#[tokio::test(start_paused = true)]
async fn a_handler_with_an_inbox_waits_only_if_it_leaves_the_transaction_or_fails() {
    let host = Host::default();
    let clerk = host.actor("clerk", 1);
    deliver(&clerk, "step").await.unwrap();
    assert_eq!(host.take_events(), ["step", "commit"]);

    let (outcome, events) = host.decide(deliver(&clerk, "step; publish news tea"), true).await;
    outcome.unwrap();
    assert_eq!(events, [vec!["step"], vec!["publish news", "commit"]]);

    let (outcome, events) = host.decide(deliver(&clerk, "step that fails"), false).await;
    let error = outcome.unwrap_err();
    assert!(error.message.contains("a failover"), "{error}");
    assert!(!format!("{error} {events:?}").contains("secret"), "{error} {events:?}");
}
