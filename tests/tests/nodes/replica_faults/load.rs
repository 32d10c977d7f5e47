//! Clients that use the guest `teller` through each gateway, and record what they see.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use wattle_tests::wait::{eventually, holds};

use super::bank::{ACCOUNTS, BALANCE, Bank, Transfer};
use super::gateway::{Failure, Gateway};
use super::history::{History, SLOTS, Step, WITNESS};

/// The start of each key.
pub(super) const KEY_PREFIX: &str = "teller-key-";

/// Timeout of a recovery, on a busy machine.
pub(super) const RECOVERY: Duration = Duration::from_secs(90);

/// The longest pause of a client of the key-value store, the bank and the blob store, in milliseconds.
const PAUSES: [u64; 3] = [80, 300, 400];

/// The pause after a failure.
const BACKOFF: Duration = Duration::from_millis(150);

/// A client for each store at each gateway.
pub(super) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

/// The observations of all clients.
pub(super) struct Record {
    history: History,
    objects: History,
    bank: Bank,
    /// The reason of each failed request.
    pub(super) failures: Vec<String>,
    /// For each gateway and store, the time at which the last acknowledged write began.
    written: Vec<[i64; 3]>,
}

type HistoryOf = fn(&mut Record) -> &mut History;

struct Shared {
    gateways: Vec<Gateway>,
    /// Keeps the keys apart from those of earlier loads.
    run: usize,
    begun: Instant,
    is_over: AtomicBool,
    record: Mutex<Record>,
}

impl Load {
    /// Opens a new bank, and starts the clients.
    pub(super) async fn start(gateways: Vec<Gateway>, seed: u64) -> Self {
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        // One attempt at a time: one that was given up could replace the bank later.
        let patient = Gateway { timeout: RECOVERY, ..gateways[0].clone() };
        insist(&patient, &format!("/open/{ACCOUNTS}/{BALANCE}")).await;
        insist(&patient, "/prepare").await;
        for gateway in &gateways {
            insist(gateway, "/get/none").await;
        }
        let written = vec![[0; 3]; gateways.len()];
        let record = Record {
            history: History::new("key"),
            objects: History::new("object"),
            bank: Bank::default(),
            failures: Vec::new(),
            written,
        };
        let shared = Arc::new(Shared {
            gateways,
            run: RUNS.fetch_add(1, Ordering::Relaxed),
            begun: Instant::now(),
            is_over: AtomicBool::new(false),
            record: Mutex::new(record),
        });
        let (mut clients, mut rng) = (JoinSet::new(), SmallRng::seed_from_u64(seed));
        for at in 0..shared.gateways.len() {
            for store in 0..PAUSES.len() {
                clients.spawn(Arc::clone(&shared).client(at, store, SmallRng::from_rng(&mut rng)));
            }
        }
        Self { shared, clients }
    }

    /// Waits until each store has acknowledged a write that begins from now on, through any gateway.
    pub(super) async fn is_served(&self, during: &str) {
        self.wait(&format!("all stores are written during {during}"), |written, now| {
            (0..PAUSES.len()).all(|store| written.iter().any(|times| times[store] > now))
        })
        .await;
    }

    /// Like [`Self::is_served`], through each gateway.
    pub(super) async fn is_served_by_all(&self) {
        self.wait("all stores are written through each gateway", |written, now| {
            written.iter().flatten().all(|time| *time > now)
        })
        .await;
    }

    /// Sends an increment `times` times, and records it once. No client overwrites its key, and with it the evidence.
    pub(super) async fn add_to_witness(&self, times: usize) {
        let shared = &self.shared;
        // Each attempt has its own delta, so that one with an unknown outcome can't explain a repetition.
        'attempts: for delta in (0..10).map(|attempt| 10_i64.pow(attempt)) {
            let (called, mut sum) = (shared.now(), None);
            for _ in 0..times {
                let path = format!("/add/{}/{delta}", shared.key(WITNESS));
                let Ok(text) = shared.gateways[0].get(&path).await else {
                    let unknown = Step::Add { delta, sum: None };
                    (0..times)
                        .for_each(|_| shared.record().history.add(WITNESS, unknown, called, None));
                    continue 'attempts;
                };
                sum = Some(text.parse().unwrap());
            }
            let returned = Some(shared.now());
            return shared.record().history.add(
                WITNESS,
                Step::Add { delta, sum },
                called,
                returned,
            );
        }
        panic!("the witness can't be written");
    }

    /// Sends a transfer twice, and records it once.
    pub(super) async fn transfer_twice(&self) {
        let id = self.shared.record().bank.begin(Transfer { from: 0, to: 1, amount: 1 });
        for _ in 0..2 {
            insist(&self.shared.gateways[0], &format!("/transfer/{id}/0/1/1")).await;
        }
    }

    /// Stops the clients, and reads all data through each gateway.
    pub(super) async fn stop(self) -> Record {
        let shared = self.shared;
        shared.is_over.store(true, Ordering::Relaxed);
        self.clients.join_all().await;
        let histories: [(_, HistoryOf); 2] =
            [("get", |it| &mut it.history), ("download", |it| &mut it.objects)];
        for gateway in &shared.gateways {
            for (verb, history) in histories {
                let keys = history(&mut shared.record()).key_count();
                for key in 0..keys {
                    let called = shared.now();
                    let value = insist(gateway, &format!("/{verb}/{}", shared.key(key))).await;
                    let step = Step::Get(value.parse().unwrap());
                    history(&mut shared.record()).add(key, step, called, Some(shared.now()));
                }
            }
            let books = insist(gateway, "/books").await;
            shared.record().bank.close(&books);
        }
        Arc::into_inner(shared).unwrap().record.into_inner().unwrap()
    }

    async fn wait(&self, what: &str, is_done: impl Fn(&[[i64; 3]], i64) -> bool) {
        let now = self.shared.now();
        eventually(what, RECOVERY, async || {
            let record = self.shared.record();
            let last = &record.failures[record.failures.len().saturating_sub(6)..];
            holds(is_done(&record.written, now), (now, &record.written, last))
        })
        .await;
    }
}

impl Shared {
    async fn client(self: Arc<Self>, at: usize, store: usize, mut rng: SmallRng) {
        while !self.is_over.load(Ordering::Relaxed) {
            let (gateway, called) = (&self.gateways[at], self.now());
            let wrote = match store {
                0 => self.use_key(gateway, &mut rng).await,
                1 => self.use_bank(gateway, &mut rng).await,
                _ => self.use_object(gateway, &mut rng).await,
            };
            let mut pause = Duration::from_millis(rng.random_range(0..PAUSES[store]));
            match wrote {
                Ok(true) => self.record().written[at][store] = called,
                Ok(false) => {}
                Err(failure) => {
                    self.record().failures.push(format!("gateway {at}, store {store}: {failure}"));
                    pause = BACKOFF;
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Makes one request, and returns whether it wrote.
    async fn use_key(&self, gateway: &Gateway, rng: &mut SmallRng) -> Result<bool, Failure> {
        let mut key = self.record().history.current(rng.random_range(0..SLOTS));
        // Numbers that hardly repeat, so that one operation can't stand in for another.
        let number = rng.random_range(-1_000_000..1_000_000);
        let verb = ["get", "get", "get", "add", "add", "add", "swap", "swap", "set"]
            [rng.random_range(0..9)];
        if verb == "get" && rng.random_bool(0.2) {
            key = rng.random_range(0..self.record().history.key_count());
        }
        let argument = if verb == "get" { String::new() } else { format!("/{number}") };
        let called = self.now();
        let response = gateway.get(&format!("/{verb}/{}{argument}", self.key(key))).await;
        let returned = response.is_ok().then(|| self.now());
        let step = match (verb, &response) {
            (_, Err(Failure::NotSent)) | ("get", Err(_)) => return response.map(|_| false),
            ("set", _) => Step::Set(number),
            ("get", Ok(value)) => Step::Get(value.parse().unwrap()),
            (_, Ok(text)) => match text.strip_prefix("conflict ") {
                Some(value) => Step::Get(value.parse().unwrap()),
                None => Step::Add { delta: number, sum: Some(text.parse().unwrap()) },
            },
            (_, Err(_)) => Step::Add { delta: number, sum: None },
        };
        self.record().history.add(key, step, called, returned);
        response.map(|_| !matches!(step, Step::Get(_)))
    }

    /// Makes one request, and returns whether it wrote.
    async fn use_bank(&self, gateway: &Gateway, rng: &mut SmallRng) -> Result<bool, Failure> {
        if rng.random_bool(0.3) {
            let floor = self.record().bank.floor();
            let response = gateway.get("/audit").await?;
            self.record().bank.audit(floor, &response);
            return Ok(false);
        }
        let (from, to) = (rng.random_range(0..ACCOUNTS), rng.random_range(0..ACCOUNTS));
        let amount = rng.random_range(1..100);
        let id = self.record().bank.begin(Transfer { from, to, amount });
        gateway.get(&format!("/transfer/{id}/{from}/{to}/{amount}")).await?;
        self.record().bank.acknowledge(id);
        Ok(true)
    }

    /// Makes one request, and returns whether it wrote.
    async fn use_object(&self, gateway: &Gateway, rng: &mut SmallRng) -> Result<bool, Failure> {
        let (key, called) = (self.record().objects.current(rng.random_range(0..SLOTS)), self.now());
        if rng.random_bool(0.4) {
            let value = gateway.get(&format!("/download/{}", self.key(key))).await?;
            self.record().objects.add(
                key,
                Step::Get(value.parse().unwrap()),
                called,
                Some(self.now()),
            );
            return Ok(false);
        }
        let number = rng.random_range(1..1_000_000_000);
        let response = gateway.get(&format!("/upload/{}/{number}", self.key(key))).await;
        if !matches!(response, Err(Failure::NotSent)) {
            let returned = response.is_ok().then(|| self.now());
            self.record().objects.add(key, Step::Set(number), called, returned);
        }
        response.map(|_| true)
    }

    fn key(&self, key: usize) -> String {
        format!("{KEY_PREFIX}{}-{key}", self.run)
    }

    /// Nanoseconds since the start.
    fn now(&self) -> i64 {
        self.begun.elapsed().as_nanos().try_into().unwrap()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }
}

impl Record {
    /// Everything that a correct store could not have done.
    pub(super) fn violations(&self) -> Vec<String> {
        // The guest's mark for data that no client has written.
        let corrupt = self.failures.iter().filter(|failure| failure.contains("CORRUPT"));
        let mut all = [self.history.violations(), self.objects.violations()].concat();
        all.extend(self.bank.violations().iter().chain(corrupt).cloned());
        all
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((known, unknown), (transfers, failed, audits)) =
            (self.history.counts(), self.bank.counts());
        write!(f, "{known} key-value operations and {unknown} with an unknown outcome; ")?;
        let (known, unknown) = self.objects.counts();
        write!(f, "{known} blob operations and {unknown} with an unknown outcome; ")?;
        write!(f, "{transfers} transfers, {failed} failed ones and {audits} audits")
    }
}

/// Repeats a request until it succeeds.
pub(super) async fn insist(gateway: &Gateway, path: &str) -> String {
    eventually(&format!("{path} is served"), RECOVERY, async || {
        gateway.get(path).await.map_err(|failure| failure.to_string())
    })
    .await
}
