//! The messages of other replicas, in the state machine of a `majority` replica.

use std::time::Duration;

use wattle_contracts::consensus::{
    Base, Body, Entry, EntryKind, Lineage, Member, Membership, Message, Position, RaftKind,
    RaftMessage,
};
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{
    DiskWrite, Meta, Output, Replica, Saved, Standing, Work, Worked,
};
use wattle_mesh_core::time::Time;

use super::node;

/// The number of voters, and the steps. A step has bits for the driver, and a message.
type Script = (u8, Vec<(u8, Message)>);

/// Bits of a step: the disk is slow, an election timeout passes, and the replica proposes an effect.
const SLOW_DISK: u8 = 1;
const TIMEOUT: u8 = 2;
const PROPOSE: u8 = 4;

/// The replica's own Raft id. The node of each id has the same number.
const ME: u64 = 1;

/// No sequence of messages panics a replica, or makes it save a state that it can't load.
pub fn holds(data: &[u8]) {
    let Ok((voters, steps)) = wire::decode::<Script>(data) else { return };
    let base = Base { position: at(1, 1), membership: membership(1, (voters % 4).into()) };
    let meta = Meta { standing: Standing::Member, id: ME, term: 1, base, ..Meta::default() };
    let meta = if voters % 4 == 0 { Meta::default() } else { meta };
    let saved = Saved { meta, entries: Vec::new() };
    let replica = Replica::new(Time::ZERO, node(1), saved.clone(), 1).unwrap();
    let mut driver = Driver { now: Time::ZERO, replica, saved, unsynced: Vec::new() };
    driver.settle(true);
    for (bits, mut message) in steps.into_iter().take(64) {
        let syncs = bits & SLOW_DISK == 0;
        for _ in 0..if bits & TIMEOUT == 0 { 1 } else { 18 } {
            driver.now = driver.now.plus(Duration::from_millis(50));
            driver.settle(syncs);
        }
        if bits & PROPOSE != 0 {
            driver.replica.propose(driver.now, 1, vec![bits].into());
            driver.replica.confirm(driver.now, 2);
        }
        // An invited replica draws its id, which a fuzzer would not guess.
        if message.to == ME {
            message.to = driver.replica.meta().id;
        }
        driver.replica.handle_message(driver.now, node(message.from as u8), message);
        driver.settle(syncs);
        driver.replica.status();
    }
    driver.settle(true);
    Replica::new(driver.now, node(1), driver.saved, 1).unwrap();
}

struct Driver {
    now: Time,
    replica: Replica,
    saved: Saved,
    unsynced: Vec<DiskWrite>,
}

impl Driver {
    /// Executes the outputs until there are none. All work succeeds.
    fn settle(&mut self, syncs: bool) {
        for _ in 0..1000 {
            for write in self.unsynced.extract_if(.., |_| syncs) {
                self.replica.handle_written(write.number);
                self.saved.apply(write);
            }
            let outputs = self.replica.poll(self.now);
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                match output {
                    Output::Write(write) => self.unsynced.push(*write),
                    Output::Work(work) => self.replica.handle_worked(self.now, result(&work)),
                    Output::Drain => self.replica.handle_drained(),
                    Output::Send(..) | Output::Done(_) | Output::Deposed => {}
                }
            }
        }
        panic!("the replica spins");
    }
}

fn result(work: &Work) -> Worked {
    match work {
        Work::Flush => Worked::Flushed(None),
        Work::Read(..) => Worked::Piece(Default::default(), None),
        Work::Checksum(..) => Worked::Checksum(0, None),
        _ => Worked::Done,
    }
}

fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

/// Three members, of which the first are voters.
fn membership(index: u64, voters: u64) -> Membership {
    let member =
        |id| Member { id, node: node(id as u8), is_voter: id <= voters, is_tiebreaker: false };
    Membership { index, members: (1..=3).map(member).collect() }
}

fn raft(kind: RaftKind, position: Position, commit: u64, kinds: Vec<EntryKind>) -> Body {
    let entry = |(kind, index)| Entry { position: at(2, index), kind, data: vec![7].into() };
    let entries = kinds.into_iter().zip(position.index + 1..).map(entry).collect();
    let (commit, rejection, context) = (at(0, commit), None, Vec::new());
    Body::Raft(RaftMessage {
        kind,
        term: 2,
        position,
        commit,
        rejection,
        context,
        entries,
        floor: 0,
    })
}

pub fn seeds() -> Vec<Vec<u8>> {
    use EntryKind::{Effect, Empty, Members, Part, Verify};
    use RaftKind::{Append, AppendResponse, Heartbeat, PreVoteResponse, TimeoutNow, VoteResponse};
    let plain = |kind, index| raft(kind, at(0, index), 0, Vec::new());
    let entries = vec![Empty, Part, Effect, Verify, Members(membership(0, 2).members)];
    let base = Base { position: at(2, 9), membership: membership(8, 3) };
    let (effect, cursor) = (vec![7].into(), Vec::new());
    let follower = vec![
        (0, raft(Append, at(1, 1), 6, entries)),
        (0, Body::Rest { term: 2, commit: 6, is_idle: false }),
        (0, Body::Sleep { term: 2, commit: 6 }),
        (0, Body::Offer { term: 2, base, floor: at(2, 8) }),
        (0, Body::Piece { index: 9, cursor, effect, next: None, newest: 9 }),
        (SLOW_DISK, plain(TimeoutNow, 0)),
        (0, Body::Removed(10)),
    ];
    let leader = vec![
        (TIMEOUT, plain(PreVoteResponse, 0)),
        (0, plain(VoteResponse, 0)),
        (0, plain(AppendResponse, 2)),
        (PROPOSE, plain(AppendResponse, 3)),
        (0, Body::Fetch { index: 2, cursor: Vec::new(), size: 1 }),
        (0, Body::Checksum(4, 1)),
        (0, Body::Lost),
    ];
    let invite = (0, Body::Invite { is_tiebreaker: false });
    let invited = vec![invite.clone(), invite, (0, plain(Heartbeat, 0)), (0, Body::Diverged)];
    let script = |(voters, steps): (u8, Vec<(u8, Body)>)| {
        let message = |body| Message { lineage: Lineage::default(), from: 2, to: ME, body };
        let steps = steps.into_iter().map(|(bits, body)| (bits, message(body))).collect();
        wire::encode::<Script>(&(voters, steps)).unwrap()
    };
    [(3, follower), (3, leader.clone()), (2, leader), (0, invited)].map(script).into()
}
