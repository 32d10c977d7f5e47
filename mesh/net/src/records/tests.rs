//! The driver's behaviour when the disk fails.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::oneshot::error::TryRecvError;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, RecordBody};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_mesh_core::replicator::{DISK_RETRY_DELAY, MAX_POSTPONED_PUTS};

use rand::SeedableRng as _;

use super::*;
use crate::audit::NoAudit;
use crate::cell_directory::CellDirectory;
use crate::service::LoadedRecords;

/// Counts how often it is read.
#[derive(Default)]
struct Disk {
    is_full: AtomicBool,
    is_unreadable: AtomicBool,
    loads: AtomicUsize,
}

impl RecordStore for Disk {
    fn load(&self) -> Result<LoadedRecords, StoreError> {
        self.loads.fetch_add(1, Ordering::Relaxed);
        if self.is_unreadable.load(Ordering::Relaxed) {
            Err(StoreError("input/output error".into()))
        } else {
            Ok(LoadedRecords::default())
        }
    }

    fn persist(&self, _: &[Write]) -> Result<(), StoreError> {
        if self.is_full.load(Ordering::Relaxed) {
            Err(StoreError("no space left on device".into()))
        } else {
            Ok(())
        }
    }
}

fn driver(store: Arc<Disk>) -> Driver {
    let key = Arc::new(SigningKey::from_seed([1; 32]).unwrap());
    let metrics = Arc::<Metrics>::default();
    let authority = SigningKey::from_seed([2; 32]).unwrap();
    let me = NodeId::from_bytes(key.public());
    let certificate = NodeCertificate::issue(&authority, me, UnixMillis(1), None).unwrap();
    let cells = Arc::new(CellDirectory::new(Default::default()));
    Driver {
        is_restored: Arc::default(),
        me,
        registry: Arc::new(MemberRegistry::new(&MeshConfig::new(key.clone(), certificate), cells)),
        view: Weak::new(),
        clock: WallClock::default(),
        started: Instant::now(),
        rng: SmallRng::seed_from_u64(1),
        store,
        peers: Arc::new(Peers::new(metrics.clone())),
        metrics,
        audit: Arc::new(NoAudit),
        replicator: Replicator::new(key),
        shown: watch::channel(Arc::default()).0,
        peer_changes: None,
        warned: (Time::ZERO, 0),
    }
}

impl Driver {
    fn put(&mut self) -> oneshot::Receiver<Result<Record, PutError>> {
        let (answer, told) = oneshot::channel();
        let name: wattle_contracts::id::AppName = "shop".parse().unwrap();
        let body = RecordBody::App(Box::new(App::new(name.clone())));
        self.replicator.handle_put(Put::Sign { key: RecordKey::App(name), body, answer });
        told
    }

    fn hear(&mut self) {
        let key = SigningKey::from_seed([2; 32]).unwrap();
        let from = NodeId::from_bytes(key.public());
        self.replicator.handle_message(from, RecordMessage::Root([0; 32]));
    }

    /// Advances the driver as if the node had run for `time`, regardless of the test machine's speed.
    async fn advance_at(&mut self, time: Time) {
        self.started = Instant::now() - time.elapsed();
        self.advance().await;
    }
}

#[tokio::test]
async fn a_disk_that_refuses_writes_is_not_read_again_for_each_message() {
    let disk = Arc::<Disk>::default();
    let mut driver = driver(disk.clone());
    driver.load().await.unwrap();
    disk.is_full.store(true, Ordering::Relaxed);
    let failed = driver.now();
    let told = driver.put();
    driver.advance().await;
    assert!(told.await.unwrap().unwrap_err().to_string().contains("no space left"));
    let retry_at = driver.replicator.next_deadline();
    assert!(retry_at >= failed.plus(DISK_RETRY_DELAY) && driver.sleep_time() <= DISK_RETRY_DELAY);
    let mut told = driver.put();
    for _ in 0..51 {
        driver.hear();
        driver.advance_at(Time::ZERO).await;
    }
    assert_eq!(disk.loads.load(Ordering::Relaxed), 1);
    assert!(matches!(told.try_recv(), Err(TryRecvError::Empty)));
    // Writes requested meanwhile are accepted once the disk recovers.
    disk.is_full.store(false, Ordering::Relaxed);
    driver.advance_at(retry_at).await;
    assert_eq!((disk.loads.load(Ordering::Relaxed), driver.sleep_time()), (2, Duration::ZERO));
    driver.advance().await;
    told.await.unwrap().unwrap();
    driver.hear();
    driver.advance().await;
    assert_eq!(disk.loads.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_disk_that_can_not_be_read_is_left_alone_for_a_while_too() {
    let disk = Arc::<Disk>::default();
    disk.is_unreadable.store(true, Ordering::Relaxed);
    let mut driver = driver(disk.clone());
    let failed = driver.now();
    let told = driver.put();
    driver.advance().await;
    assert!(matches!(told.await.unwrap(), Err(PutError::Store(_))));
    assert!(driver.replicator.next_deadline() >= failed.plus(DISK_RETRY_DELAY));
    // Writes are queued up to the limit, and the rest are refused.
    let mut told: Vec<_> = (0..=MAX_POSTPONED_PUTS).map(|_| driver.put()).collect();
    driver.advance_at(Time::ZERO).await;
    assert_eq!(disk.loads.load(Ordering::Relaxed), 1);
    let last = told.pop().unwrap();
    assert!(matches!(last.await.unwrap(), Err(PutError::Store(_))));
    assert!(told.iter_mut().all(|told| matches!(told.try_recv(), Err(TryRecvError::Empty))));
}
