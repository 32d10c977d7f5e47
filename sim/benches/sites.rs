//! Measures a mesh of many small sites in virtual time: an office of three nodes, and shops of two tills each.
//!
//! `cargo bench -p wattle-sim --bench sites [SHOPS...]`; 10 and 500 by default. `WATTLE_IDLE_SECONDS` sets the
//! duration of the idle measurement.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a bench that fails has failed")]

use std::alloc::{GlobalAlloc, Layout};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use wattle_contracts::id::{InviteKey, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hlc, MembershipRecord, Record, RecordBody, RecordKey};
use wattle_contracts::trust::{Invitation, InvitationBody, Invited, NodeCertificate, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::records::{Limits, Records, Stored};
use wattle_sim::SimulatedMesh;
use wattle_sim::sites::{OFFICE_NODES, RetailChain, TILLS};

const SECOND: Duration = Duration::from_secs(1);

/// Default duration of the idle measurement. Every summary is rewritten within it.
const IDLE_SECONDS: u64 = 660;

/// The bytes that are currently allocated.
static HEAP: AtomicUsize = AtomicUsize::new(0);

/// The allocator of the `wattle` binary, with a count of its bytes.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "only an allocator can count the heap")]
// SAFETY: each call is passed on unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HEAP.fetch_add(layout.size(), Relaxed);
        unsafe { mimalloc::MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HEAP.fetch_sub(layout.size(), Relaxed);
        unsafe { mimalloc::MiMalloc.dealloc(pointer, layout) }
    }
}

fn main() {
    let mut sizes: Vec<usize> = std::env::args().filter_map(|text| text.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![10, 500];
    }
    let idle = std::env::var("WATTLE_IDLE_SECONDS").ok().and_then(|text| text.parse().ok());
    for shops in sizes {
        measure(shops, Duration::from_secs(idle.unwrap_or(IDLE_SECONDS)));
        membership(shops);
    }
}

fn measure(shops: usize, idle: Duration) {
    let begun = Instant::now();
    let mut chain = RetailChain::new(1, shops, |_| 0).unwrap();
    chain.open_shops();
    let opened = chain.wait_until_current(120 * SECOND).unwrap();
    let real = begun.elapsed();
    println!("{shops} shops: all sell {opened:?} after the last has started ({real:.1?} real)");
    chain.run_for(30 * SECOND);
    let begun = Instant::now();
    chain.deploy();
    let updated = chain.wait_until_current(600 * SECOND).unwrap();
    let real = begun.elapsed();
    println!("  an update runs everywhere, and the office knows it: {updated:?} ({real:.1?} real)");
    chain.run_for(30 * SECOND);
    let begun = Instant::now();
    let traffic = chain.traffic(idle);
    println!("  idle for {idle:?} ({:.1?} real); mean (maximum) for each node:", begun.elapsed());
    let (tills, mesh) = (chain.tills(), &mut chain.mesh);
    let each = |of: &dyn Fn(usize) -> usize| (0..tills.end).map(of).collect::<Vec<usize>>();
    let rows = [
        ("bytes sent and received per second", each(&|n| usize::try_from(traffic[n]).unwrap())),
        ("connections", each(&|n| mesh.mesh_state(n).unwrap().peers().count())),
        ("records", each(&|n| mesh.records_size(n).0)),
        ("bytes of records", each(&|n| mesh.records_size(n).1)),
        ("heap bytes", (0..tills.end).map(|n| heap_of(mesh, n)).collect()),
    ];
    for (name, values) in rows {
        let text = |nodes: Range<usize>| {
            let values = &values[nodes];
            let mean = values.iter().sum::<usize>() / values.len();
            format!("{mean} ({})", values.iter().max().unwrap())
        };
        println!("  {name}: till {}, office {}", text(tills.clone()), text(0..OFFICE_NODES));
    }
}

/// The heap that is freed when a node is dropped. Its simulated disk shares the records, so that goes too.
fn heap_of(mesh: &mut SimulatedMesh, number: usize) -> usize {
    let before = HEAP.load(Relaxed);
    mesh.kill(number);
    mesh.wipe(number);
    mesh.take_seen();
    before.saturating_sub(HEAP.load(Relaxed))
}

/// Measures the membership records of all tills, which every real node holds. Simulated nodes have none.
fn membership(shops: usize) {
    let mut keys = SimulatedMesh::keys_of(2 + shops * (TILLS + 1));
    let (authority, me) = (keys.next().unwrap(), keys.next().unwrap());
    let id = |key: &SigningKey| NodeId::from_bytes(key.public());
    let (mesh, issued) = (MeshId::from_bytes(authority.public()), UnixMillis(1 << 40));
    let before = HEAP.load(Relaxed);
    let mut stored = Vec::new();
    for shop in 0..shops {
        let key = keys.next().unwrap();
        let body = InvitationBody {
            mesh,
            key: InviteKey::from_bytes(key.public()),
            invited: Invited::Node,
            labels: [("cell".into(), format!("shop-{shop}")), ("role".into(), "till".into())]
                .into(),
            uses: 2,
            issued,
            expires: issued.plus(3600 * SECOND),
            certificate_lifetime: None,
        };
        let invitation = Invitation::sign(&authority, body).unwrap();
        for till in keys.by_ref().take(TILLS) {
            let first_certificate =
                NodeCertificate::by_invitation(invitation.clone(), &key, &till, issued).unwrap();
            let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate }));
            let at = Hlc { millis: issued.0, counter: 0 };
            let record = Record::sign(&me, RecordKey::Membership(id(&till)), at, body).unwrap();
            stored.push(Stored { record, is_lost: false, is_verified: true });
        }
    }
    let bytes: usize = stored.iter().map(|one| wire::encode(&one.record).unwrap().len()).sum();
    let mut records = Records::load(id(&me), Limits::default(), stored, &mut Vec::new());
    records.enforce_rights(mesh, Default::default(), &mut Vec::new());
    let (count, heap) = (records.size().0, HEAP.load(Relaxed) - before);
    println!("  not simulated: {count} membership records of {bytes} bytes, {heap} heap bytes");
}
