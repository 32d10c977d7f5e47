//! The deterministic engine for rehearsals, polled manually without a runtime.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use wattle_contracts::call::{Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_runtime::{
    Actor, ActorConfig, CallContext, ClockAndRandom, Component, Destination, Engine, EngineConfig,
    HostServices, HttpBody, HttpOutError, HttpTimeouts, ImportRoute, KeyValue, KeyValueError,
    Limits, LogLevel,
};

use crate::common::{self, contract, guest_bytes, id};
use crate::passwords;

/// A host in which only the clock advances, when it is read.
#[derive(Default)]
struct Still {
    used: AtomicU64,
    clock: Arc<Clock>,
    echo: Mutex<Option<Arc<Actor>>>,
}

#[derive(Default)]
struct Clock(AtomicU64);

impl ClockAndRandom for Clock {
    fn monotonic(&self) -> u64 {
        self.0.fetch_add(1000, Ordering::Relaxed)
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_000_000)
    }

    fn seed(&self) -> u64 {
        7
    }

    fn sleep_until(&self, when: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.store(when, Ordering::Relaxed);
        })
    }
}

impl HostServices for Still {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        let echo = self.echo.lock().unwrap().clone().unwrap();
        Arc::new(move || Ok(Destination::Local(Arc::clone(&echo))))
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::NoSuchStore)
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: http::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(async move { Err(HttpOutError::Denied) })
    }

    fn clock_and_random(&self) -> Option<Arc<dyn ClockAndRandom>> {
        Some(Arc::clone(&self.clock) as Arc<dyn ClockAndRandom>)
    }

    fn used(&self, fuel: u64) {
        self.used.store(fuel, Ordering::Relaxed);
    }
}

fn engine() -> Engine {
    let config = EngineConfig { deterministic: true, ..EngineConfig::default() };
    let engine = Engine::new(config).unwrap();
    assert!(engine.is_deterministic());
    engine
}

fn actor(engine: &Engine, name: &str, host_services: &Arc<Still>) -> Arc<Actor> {
    let bytes = guest_bytes(name);
    let component = Component::load(engine, &Digest::of(&bytes), &bytes).unwrap();
    let (config, limits) = (BTreeMap::new(), Limits::default());
    let config = ActorConfig { id: id(&format!("a/{name}")), config, limits };
    Actor::new(&component, config, host_services.clone()).unwrap()
}

/// Polls a call to completion. Returns its result and the number of yields.
fn call(actor: &Actor, of: &str, function: &str, arguments: &str) -> (String, u64) {
    let contract = contract(of);
    let context = CallContext::untimed(Source::Operator);
    let mut call = pin!(actor.call_wave(context, Some(&contract), function, arguments));
    let mut gave_way = 0;
    loop {
        match call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return (result.unwrap(), gave_way),
            Poll::Pending => gave_way += 1,
        }
    }
}

#[test]
fn computation_is_metered_and_a_call_yields_after_its_quota() {
    let run = || {
        let host_services = Arc::new(Still::default());
        let misbehave = actor(&engine(), "misbehave", &host_services);
        let ran = call(&misbehave, "wattle:bench/misbehave@0.1.0", "grow", "20");
        (ran, host_services.used.load(Ordering::Relaxed))
    };
    let ((grown, gave_way), used) = run();
    assert_eq!(grown, "20");
    // It wrote to every page of 20 MiB.
    assert!(used > Engine::FUEL_PER_STEP, "{used}");
    assert!(
        (1..=used / Engine::FUEL_PER_STEP + 1).contains(&gave_way),
        "{gave_way} times of {used}"
    );
    assert_eq!(run(), ((grown, gave_way), used));
}

#[test]
fn a_component_sees_the_clock_that_its_host_keeps() {
    let run = || {
        let host_services = Arc::new(Still::default());
        let engine = engine();
        *host_services.echo.lock().unwrap() = Some(actor(&engine, "echo", &host_services));
        let relay = actor(&engine, "relay", &host_services);
        call(&relay, "wattle:bench/relay@0.1.0", "timed", "3, [1, 2]").0
    };
    let timed = run();
    assert!(timed.starts_with('[') && timed.contains("000"), "{timed}");
    assert_eq!(timed, run());
}

/// Polls a request to completion. Returns its result and the number of yields.
fn request(
    actor: &Actor,
    target: &str,
    body: Vec<u8>,
    most: usize,
) -> (Result<Vec<u8>, String>, u64) {
    let uri = format!("http://shop.example{target}");
    let method = if body.is_empty() { "GET" } else { "POST" };
    let request = http::Request::builder().method(method).uri(uri).body(HttpBody::full(body));
    let context = CallContext::untimed(Source::Gateway);
    let mut answer = pin!(actor.http_whole(context, request.unwrap(), most));
    let mut gave_way = 0;
    loop {
        match answer.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(response)) => return (Ok(response.into_body().to_vec()), gave_way),
            Poll::Ready(Err(error)) => return (Err(error.to_string()), gave_way),
            Poll::Pending => gave_way += 1,
        }
    }
}

#[test]
fn a_response_is_collected_without_a_runtime_and_is_bounded() {
    let run = || {
        let host_services = Arc::new(Still::default());
        let streamer = actor(&engine(), "streamer", &host_services);
        let sent: Vec<u8> = (0..300_000_u32).map(|at| at as u8).collect();
        let (echoed, gave_way) = request(&streamer, "/", sent.clone(), 1 << 20);
        let used = host_services.used.load(Ordering::Relaxed);
        assert!(echoed.unwrap() == sent);
        // It repeatedly waits for capacity, which does not count as elapsed time.
        assert!(gave_way <= used / Engine::FUEL_PER_STEP, "{gave_way} times of {used}");
        (gave_way, used)
    };
    assert_eq!(run(), run());
    let host_services = Arc::new(Still::default());
    let engine = engine();
    let streamer = actor(&engine, "streamer", &host_services);
    let (exact, _) = request(&streamer, "/bytes/1000", Vec::new(), 1000);
    assert_eq!(exact.unwrap().len(), 1000);
    let (long, _) = request(&streamer, "/bytes/1001", Vec::new(), 1000);
    assert!(long.unwrap_err().contains("a body of more than 1000 bytes"));
    let (none, _) = request(&actor(&engine, "echo", &host_services), "/", Vec::new(), 1000);
    assert!(none.unwrap_err().contains("does not export wasi:http/incoming-handler"));
}

#[test]
fn a_password_hash_needs_no_thread_takes_virtual_time_and_has_the_same_salt_in_each_run() {
    let run = || {
        let host_services = Arc::new(Still::default());
        let relay = common::component(&engine(), &passwords::relay());
        let (config, limits) = (BTreeMap::new(), Limits::default());
        let config = ActorConfig { id: id("a/login"), config, limits };
        let actor = Actor::new(&relay, config, host_services.clone()).unwrap();
        let (hash, _) = call(&actor, passwords::HASHING, "hash", "[1]");
        assert!(host_services.clock.monotonic() > 10_000_000);
        hash
    };
    let hash = run();
    assert!(hash.starts_with("ok(\"$argon2id$"), "{hash}");
    assert_eq!(run(), hash);
}
