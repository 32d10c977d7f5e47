//! The task of one replica: it feeds the state machine, and executes its outputs.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};
use wattle_contracts::consensus::{EntryKind, Lineage, ReplicaStatus};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::clock::AgreedTime;
use wattle_mesh_core::consensus::{
    Cause, Choice, DiskWrite, Meta, Output, Replica, TakeOverError, Timeline, Work,
};
use wattle_mesh_core::drain::handover_patience;
use wattle_mesh_core::following::{EffectStamp, is_mark};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::WallClock;
use wattle_node_providers::replication::{Machine, Request, Tenure};
use wattle_node_storage::state::{GateSeal, LogNotes, LogWrite};

use super::ReplicaHost;
use super::group::{Command, Group, Source};
use super::work::{self, Done};

/// The pause before a replica is loaded again after a failure.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of commands and of requests that are taken before the outputs are executed.
const MAX_BATCH: usize = 512;

/// The size from which a follower's write needs room on the disk, in bytes. Smaller ones may be deletions, which make room.
const LARGE_WRITE: usize = 16 << 10;

/// Runs the replica until it is ended. A failure, also a panic, ends only its present run.
pub(super) fn spawn(host: &Arc<ReplicaHost>, group: &Arc<Group>) {
    let Some(mut inbox) = group.take_inbox() else { return };
    let (host, group) = (Arc::clone(host), Arc::clone(group));
    tokio::spawn(async move {
        let mut last_problem = None;
        while !group.stop.is_cancelled() {
            let mut task = Task::new(&host, &group);
            let outcome = AssertUnwindSafe(task.run(&mut inbox)).catch_unwind().await;
            let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("its task has panicked")));
            task.finish().await;
            let Err(error) = outcome else { break };
            let problem = Reason::LogFailed.with(format_args!("{error:#}"));
            if last_problem.replace(problem.clone()).as_ref() != Some(&problem) {
                tracing::error!(store = %group.instance, "{problem}");
            }
            group.with(|shared| shared.status.iter_mut().for_each(|it| work::fail(it, &problem)));
            group.stop.run_until_cancelled(sleep(RELOAD_DELAY)).await;
        }
    });
}

struct Task<'a> {
    host: &'a Arc<ReplicaHost>,
    group: &'a Arc<Group>,
    machine: Option<Arc<dyn Machine>>,
    working: Option<JoinHandle<Done>>,
    /// The write in progress with the number of its last part, and the parts of the next one.
    writing: Option<BoxFuture<'a, Result<u64>>>,
    unwritten: Vec<DiskWrite>,
    /// The metadata of the last write.
    written: Meta,
    leading: Option<Leading>,
    /// Those who wait until the next outputs are executed.
    hurried: Vec<oneshot::Sender<()>>,
    /// Those who wait for a flush, each with its index.
    flushes: Vec<(u64, oneshot::Sender<()>)>,
    next_ticket: u64,
    /// The time of the last write that the log has.
    noted_write: Option<UnixMillis>,
    /// The timeline and the last index that it has.
    noted_timeline: Timeline,
    noted_index: u64,
    /// The last known [`Machine::progress`].
    progress: u64,
}

/// The state of a tenure. Dropping it fails its requests, and then lets waiting ones see that.
struct Leading {
    requests: mpsc::UnboundedReceiver<Request>,
    waiting: HashMap<u64, oneshot::Sender<()>>,
    tenure: Tenure,
    /// The number in its stamps.
    id: u64,
    sealing: Option<BoxFuture<'static, Option<GateSeal>>>,
    seal: Option<GateSeal>,
    drained_at: Option<Instant>,
}

/// The next event of a tenure.
enum Event {
    Request(Request),
    Drained,
}

impl Leading {
    async fn next(&mut self) -> Event {
        tokio::select! {
            biased;
            Some(seal) = OptionFuture::from(self.sealing.as_mut()) => {
                (self.sealing, self.seal, self.drained_at) = (None, seal, None);
                Event::Drained
            }
            Some(()) = OptionFuture::from(self.drained_at.map(sleep_until)) => {
                self.drained_at = None;
                Event::Drained
            }
            Some(request) = self.requests.recv() => Event::Request(request),
            else => std::future::pending().await,
        }
    }
}

impl<'a> Task<'a> {
    fn new(host: &'a Arc<ReplicaHost>, group: &'a Arc<Group>) -> Self {
        Self {
            host,
            group,
            machine: None,
            working: None,
            writing: None,
            unwritten: Vec::new(),
            written: Meta::default(),
            leading: None,
            hurried: Vec::new(),
            flushes: Vec::new(),
            next_ticket: 0,
            noted_write: None,
            noted_timeline: Timeline::default(),
            noted_index: 0,
            progress: 0,
        }
    }

    async fn run(&mut self, inbox: &mut mpsc::Receiver<Command>) -> Result<()> {
        let (host, group) = (self.host, self.group);
        let (mut replica, mut placement) = (self.load().await?, group.placement.subscribe());
        placement.mark_changed();
        let (mut timer, mut deadline) = (Box::pin(sleep(Duration::ZERO)), Time::ZERO);
        let mut stopped = Box::pin(group.stop.cancelled());
        let storage = group.name.storage.to_string();
        let mut was_pinned = false;
        loop {
            let mut is_placement_new = false;
            let now = || host.state.now();
            tokio::select! {
                biased;
                () = &mut stopped => return Ok(()),
                Some(written) = OptionFuture::from(self.writing.as_mut()) => {
                    self.writing = None;
                    replica.handle_written(written?);
                }
                Some(done) = OptionFuture::from(self.working.as_mut()) => {
                    self.working = None;
                    self.handle_done(&mut replica, done?)?;
                }
                Ok(()) = placement.changed() => is_placement_new = true,
                Some(event) = OptionFuture::from(self.leading.as_mut().map(Leading::next)) => match event {
                    Event::Request(request) => self.handle_request(&mut replica, request),
                    Event::Drained => replica.handle_drained(),
                },
                Some(command) = inbox.recv() => self.handle_command(&mut replica, command)?,
                () = &mut timer, if deadline != Time::NEVER => deadline = Time::NEVER,
            }

            // Members change only with a placement. It is withheld here, so that no change can overtake a switch.
            let is_pinned = host.is_pinned(&storage);
            if std::mem::replace(&mut was_pinned, is_pinned) != is_pinned || is_placement_new {
                let next = placement.borrow_and_update().clone();
                replica.set_placement(now(), next.filter(|_| !is_pinned));
            }

            for command in std::iter::from_fn(|| inbox.try_recv().ok()).take(MAX_BATCH) {
                self.handle_command(&mut replica, command)?;
            }
            for _ in 0..MAX_BATCH {
                let request = self.leading.as_mut().and_then(|it| it.requests.try_recv().ok());
                let Some(request) = request else { break };
                self.handle_request(&mut replica, request);
            }
            let progress = self.machine.as_ref().map_or(0, |machine| machine.progress());
            if std::mem::replace(&mut self.progress, progress) != progress {
                replica.note_progress(now());
            }
            let outputs = replica.poll(now());
            for decision in replica.take_decisions() {
                work::log_decision(&host.state, &group.instance, decision);
            }
            self.publish(&replica);
            if outputs.iter().any(|output| matches!(output, Output::Work(_))) {
                group.with(|shared| shared.last_effect = replica.last_applied_effect());
            }
            outputs.into_iter().for_each(|output| self.execute(output));
            self.hurried.drain(..).for_each(|done| _ = done.send(()));
            self.flushes.retain(|(index, done)| !replica.has_flushed(*index) && !done.is_closed());
            self.begin_write(replica.is_leader());
            let next = replica.next_deadline();
            if std::mem::replace(&mut deadline, next) != next && next != Time::NEVER {
                timer.as_mut().reset(host.state.started() + next.elapsed());
            }
        }
    }

    async fn load(&mut self) -> Result<Replica> {
        let (logs, storage) = (self.host.logs.clone(), self.group.name.storage.clone());
        let load = move || {
            let saved = logs.load(&storage)?;
            logs.stamp(&storage, &saved.meta).map(|stamp| (saved, stamp, logs.last_write(&storage)))
        };
        let (saved, stamp, last_write) = spawn_blocking(load).await??;
        self.written = saved.meta.clone();
        self.noted_write = last_write;
        self.noted_index = saved.meta.base.position.index + saved.entries.len() as u64;
        self.group.with(|shared| {
            shared.stamp = stamp.map(Arc::new);
            shared.last_write = last_write;
            shared.chosen.take_if(|chosen| *chosen != saved.meta.lineage);
        });
        let state = &self.host.state;
        let (me, meta) = (state.mesh_started()?.first(state.id()), saved.meta.clone());
        let mut replica = match Replica::new(state.now(), me, saved, rand::random()) {
            Ok(replica) => replica,
            Err(error) => {
                tracing::error!(store = %self.group.instance, "{error}; it will be copied again");
                Replica::new(state.now(), me, meta.without_log(), rand::random())?
            }
        };
        if state.stopping().is_cancelled() {
            replica.stop(state.now());
        }
        Ok(replica)
    }

    fn handle_command(&mut self, replica: &mut Replica, command: Command) -> Result<()> {
        let now = self.host.state.now();
        match command {
            Command::Message(from, mut message) => {
                self.host.request_journal(self.group, &replica.meta().standing, &mut message);
                replica.handle_message(now, from, message);
            }
            Command::Probe(node) => replica.probe(now, node),
            Command::Found(epoch) => replica.found(now, WallClock::default().now(), epoch),
            Command::Succeeded(lineage) => replica.handle_lineage(lineage),
            Command::Doubt => replica.doubt(now),
            Command::Busy => replica.note_callers(now),
            Command::Leave => replica.leave(),
            Command::MoveTo(node) => replica.move_to(now, node),
            Command::Wake => replica.wake(now),
            Command::HurryBatch(done) => {
                replica.hurry_batch(now);
                self.hurried.push(done);
            }
            Command::Flush(done) => self.flushes.push((replica.hurry_flush(now), done)),
            Command::Verify => replica.verify(now),
            Command::Detach => replica.detach(),
            Command::MakeWay(done) => _ = done.send(replica.make_way()),
            Command::Stop => replica.stop(now),
            Command::HandOver(to) => replica.step_down_for(now, to, Cause::FullDisk),
            Command::Begin(source, choice, done) => {
                let begun = self.begin_lineage(replica, source, choice);
                self.group.with(|shared| shared.chosen = begun.ok().or(shared.chosen));
                _ = done.send(begun);
            }
            Command::Close => return Err(anyhow!("its files are closed for a repair")),
            // An operator has accepted the files since they were compared. Loading again would drop that unsaved choice.
            Command::Reload(_) if self.group.with(|shared| shared.stamp.is_none()) => {}
            Command::Reload(why) => return Err(why.into()),
        }
        Ok(())
    }

    fn begin_lineage(
        &self,
        replica: &mut Replica,
        source: Source,
        choice: Choice,
    ) -> Result<Lineage, TakeOverError> {
        let now = self.host.state.now();
        let group = self.group;
        match source {
            Source::Replica => replica.take_over(now, choice),
            Source::Unreplicated => replica.found_anew(now, choice),
            Source::Files => {
                replica.accept_files(now, choice).inspect(|_| group.with(|it| it.stamp = None))
            }
            Source::Kept(name, aside) => {
                let is_tiebreaker = group.name.storage != group.name.store;
                let begun = replica.resume(choice, &aside, is_tiebreaker);
                begun.inspect(|_| group.with(|shared| shared.resumed = Some(name)))
            }
        }
    }

    fn handle_request(&mut self, replica: &mut Replica, Request { effect, done }: Request) {
        let (now, Some(leading)) = (self.host.state.now(), &mut self.leading) else { return };
        self.next_ticket += 1;
        leading.waiting.insert(self.next_ticket, done);
        if leading.tenure.take_rewrite() {
            replica.note_rewrite(now);
        }
        match effect {
            Some(effect) if is_mark(&effect) || self.host.is_followed(self.group) => {
                let epoch = replica.meta().lineage.generation;
                let stamp = EffectStamp {
                    tenure: leading.id,
                    epoch,
                    term: replica.meta().term,
                    time: leading.tenure.time().own().0,
                };
                replica.propose(now, self.next_ticket, stamp.on(&effect));
            }
            Some(effect) => replica.propose(now, self.next_ticket, effect),
            None => replica.confirm(now, self.next_ticket),
        }
    }

    fn handle_done(&mut self, replica: &mut Replica, done: Done) -> Result<()> {
        let Done { result, machine, service, lost_files } = done;
        self.machine = machine;
        // Deleted files still accept writes. Loading the replica again closes them, and replays the log if they return.
        if let Some(why) = lost_files {
            return Err(why.into());
        }
        if let Some((service, leading)) = service.zip(self.leading.as_ref()) {
            self.group.with(|shared| shared.serving = Some((service, leading.tenure.clone())));
            tracing::debug!(store = %self.group.instance, "this node leads");
            self.host.news.tell_all(&self.group.instance);
            self.host.leads.send_replace(());
        }
        replica.handle_worked(self.host.state.now(), result);
        Ok(())
    }

    fn execute(&mut self, output: Output) {
        match output {
            Output::Send(node, message) => self.host.send(node, &self.group.name, message),
            Output::Write(write) => self.unwritten.push(*write),
            Output::Work(work) => {
                if let Work::Lead(start) = work {
                    let (tenure, requests) = Tenure::new(start);
                    let tenure =
                        tenure.with_version_check(self.version_check()).with_clock(self.clock());
                    let (waiting, sealing, seal, drained_at) = (HashMap::new(), None, None, None);
                    self.leading = Some(Leading {
                        requests,
                        waiting,
                        tenure,
                        id: rand::random(),
                        sealing,
                        seal,
                        drained_at,
                    });
                }
                let tenure = self.leading.as_ref().map(|leading| leading.tenure.clone());
                let (host, group) = (Arc::clone(self.host), Arc::clone(self.group));
                let work = work::run(host, group, self.machine.clone(), work, tenure);
                self.working = Some(tokio::spawn(work));
            }
            Output::Done(ticket) => {
                let done = self.leading.as_mut().and_then(|it| it.waiting.remove(&ticket));
                done.map(|done| done.send(()));
            }
            Output::Drain => {
                let Some(leading) = &mut self.leading else { return };
                let gate = Arc::clone(leading.tenure.gate());
                let patience = handover_patience(self.host.drain);
                // New requests wait until the tenure ends, also if the old ones take too long.
                leading.sealing = Some(Box::pin(async move { gate.seal(100 * patience).await }));
                leading.drained_at = Some(Instant::now() + patience);
            }
            Output::Deposed => self.end_tenure(),
        }
    }

    /// Tells whether all present members read the effects of 0.4. Only large transactions ask.
    fn version_check(&self) -> Arc<dyn Fn() -> bool + Send + Sync> {
        let host = Arc::downgrade(self.host);
        let group = Arc::downgrade(self.group);
        Arc::new(move || {
            let Some((host, group)) = host.upgrade().zip(group.upgrade()) else { return false };
            let Some(status) = group.with(|shared| shared.status.clone()) else { return false };
            host.state.reads_0_4(host.state.id())
                && status.members.iter().all(|one| host.state.reads_0_4(one.member.node))
        })
    }

    /// The clock by which keys expire. Only members count, so that other sites can't expire this store's keys.
    fn clock(&self) -> Arc<dyn Fn() -> AgreedTime + Send + Sync> {
        let state = Arc::downgrade(&self.host.state);
        let group = Arc::downgrade(self.group);
        Arc::new(move || {
            let wall = WallClock::default().now();
            let state = state.upgrade();
            let mesh = state.as_ref().and_then(|state| state.mesh());
            let Some((mesh, group)) = mesh.zip(group.upgrade()) else {
                return AgreedTime::new(wall, []);
            };

            let members: Vec<_> = group.with(|shared| {
                shared.status.iter().flat_map(|it| &it.members).map(|one| one.member.node).collect()
            });
            let members: Vec<_> = members.into_iter().map(|node| mesh.present(node)).collect();
            mesh.agreed_time(wall, &members)
        })
    }

    fn end_tenure(&mut self) {
        if self.group.with(|shared| shared.serving.take()).is_some() {
            self.host.leads.send_replace(());
        }
        self.leading = None;
    }

    /// Writes all that has gathered during the previous write.
    fn begin_write(&mut self, is_leader: bool) {
        let Some(number) = self.unwritten.last().map(|last| last.number) else { return };
        if self.writing.is_some() {
            return;
        }
        let (writes, name) = (std::mem::take(&mut self.unwritten), self.group.name.clone());
        let entries = writes.iter().flat_map(|write| &write.entries);
        let bytes: usize = entries.map(|entry| entry.data.len()).sum();
        // A leader's service has checked the room.
        let room = (bytes >= LARGE_WRITE && !is_leader).then_some(bytes as u64);
        let logs = &self.host.logs;
        let notes = self.notes_for(&writes);
        let mut is_routine = true;
        let mut is_abandoned = false;
        for write in &writes {
            is_routine &= write.meta.continues(&self.written);
            is_abandoned |= write.meta.abandons(&self.written);
            self.written.clone_from(&write.meta);
        }

        let Some(write) = LogWrite::new(name, writes, notes) else { return };
        let host = self.host;
        let group = self.group;
        let written = async move {
            if is_abandoned {
                Box::pin(host.keep_abandoned_log(group)).await?;
            }
            let written = match is_routine {
                true => logs.write_routine(write, room).await,
                false => logs.write(write, room).await,
            };
            written.map(|()| number)
        };
        self.writing = Some(Box::pin(written));
    }

    /// The notes that change with `writes`.
    fn notes_for(&mut self, writes: &[DiskWrite]) -> LogNotes {
        // A take-over writes its entries again.
        let mut entries = writes.iter().flat_map(|write| &write.entries);
        let has_write =
            entries.any(|it| it.kind == EntryKind::Effect && it.position.index > self.noted_index);
        let Some(newest) = writes.last() else { return LogNotes::default() };
        self.noted_index = newest.last;
        let noted = std::mem::replace(&mut self.noted_timeline, newest.meta.timeline.clone());
        let timeline = (noted != self.noted_timeline).then(|| self.noted_timeline.clone());

        self.group.with(|shared| {
            if has_write {
                shared.last_write = Some(UnixMillis(WallClock::default().now().0 / 1000 * 1000));
            }
            let noted = std::mem::replace(&mut self.noted_write, shared.last_write);
            let last_write = shared.last_write.filter(|time| Some(*time) != noted);
            LogNotes { stamp: shared.stamp.clone(), last_write, timeline }
        })
    }

    fn publish(&mut self, replica: &Replica) {
        let standing = &replica.meta().standing;
        let mut status = replica.status();
        let is_stranded = replica.is_stranded();
        if let Some(status) = status.as_mut().filter(|_| is_stranded) {
            let damage = self.host.stranded(self.group);
            status.problem = Some(format!("{}; {}", damage.problem, damage.remedy));
        }

        // The embedded backend gets the data back only once the end of the replica is on disk.
        let is_saved =
            self.writing.is_none() && self.unwritten.is_empty() && self.working.is_none();
        let had_data = self.group.with(|shared| shared.owns_data);
        let owns_data = standing.owns_data() || (had_data && !(is_saved && replica.is_saved()));
        if !owns_data && let Some(machine) = self.machine.take() {
            machine.release();
        }
        let is_same_member = |(one, other): (&ReplicaStatus, &ReplicaStatus)| {
            let others = other.members.iter().map(|it| it.member);
            one.state == other.state && one.members.iter().map(|it| it.member).eq(others)
        };
        let has_changed = self.group.with(|shared| {
            let before = std::mem::replace(&mut shared.status, status);
            shared.owns_data = owns_data;
            shared.applied = replica.applied();
            shared.may_defer_writes = replica.may_defer_writes();
            shared.can_replay_lost_writes = replica.can_replay_lost_writes();
            shared.is_stranded = is_stranded;
            shared.waits_alone = replica.waits_alone();
            shared.standing.clone_from(standing);
            shared.timeline.clone_from(&replica.meta().timeline);
            shared.resumed.take_if(|_| !replica.is_resuming());
            let still_led =
                shared.led_lineage.filter(|it| owns_data && *it == replica.meta().lineage);
            let led = replica.led_lineage().or(still_led);
            let has_begun = std::mem::replace(&mut shared.led_lineage, led) != led;
            // The files are about to be set aside or deleted, whatever they are. The next copy gets its own stamp.
            if !standing.relies_on_data() {
                shared.stamp = None;
            }
            if let Some(status) = &shared.status {
                work::log_change(
                    &self.host.state,
                    &self.group.instance,
                    before.as_ref(),
                    status,
                    replica.meta().term,
                );
            }
            had_data != owns_data
                || has_begun
                || before.is_some() != shared.status.is_some()
                || !before.as_ref().zip(shared.status.as_ref()).is_none_or(is_same_member)
        });
        if has_changed {
            self.host.changed.notify_one();
            self.host.state.wake_scheduler();
        }
    }

    /// Ends the run, and leaves the data complete on disk.
    async fn finish(&mut self) {
        self.end_tenure();
        if let Some(writing) = self.writing.take() {
            _ = writing.await;
        }
        if let Some(working) = self.working.take()
            && let Ok(done) = working.await
        {
            self.machine = done.machine;
        }
        if let Some(machine) = self.machine.take() {
            // The log has all that a failure here leaves out.
            _ = machine.follow().await;
            _ = machine.flush().await;
        }
    }
}
