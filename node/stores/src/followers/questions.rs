//! An operator's questions about histories and copies, and the earlier states that they name.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Epoch;
use wattle_mesh_core::following::{MomentSearch, Period, Point, Purpose, Run, Unrestorable};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{FollowerAction, FollowerInfo, FollowerQuery, OfficeCopy, PastState};
use wattle_node_base::question::{Question, json_line};
use wattle_node_local::store_report::StoreSize;
use wattle_node_local::timestamp::rfc3339;

use super::archive::Archive;
use super::follower::Follower;
use super::{FollowerHost, Followers, Restored};

/// The start of an earlier state's name within its app. The follower's key and the time follow.
const PREFIX: &str = "history-";

/// The end of the name of a history's last state.
const LAST: &str = "-last";

/// Maximum wait for the latest changes.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of followers on which one question works at once.
const CONCURRENCY: usize = 16;

/// The state of a store at a time, by a history on this node.
#[derive(Clone)]
pub(crate) struct Past {
    follower: Arc<Follower>,
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
    /// Whether it is the end of the history, whose time the store's clock may have shown before.
    is_last: bool,
}

impl Past {
    pub(crate) fn instance(&self) -> &StoreInstance {
        &self.follower.id.instance
    }

    pub(crate) fn contract(&self) -> &str {
        &self.follower.id.contract
    }

    /// Its description as a copy, without a place in the log.
    pub(crate) fn describe(&self) -> Result<OfficeCopy> {
        let instance = self.instance().clone();
        let cell = instance.site.as_ref().and_then(|site| site.value.parse().ok());
        Ok(OfficeCopy {
            name: self.name()?,
            instance,
            cell: cell.unwrap_or_default(),
            taken_ms: self.time,
            size: StoreSize::default(),
            log: None,
            is_replica: false,
            is_history: true,
            reports: ReportDates::default(),
        })
    }

    /// The target of the questions that read it.
    fn name(&self) -> Result<ComponentId> {
        let suffix = if self.is_last { LAST } else { "" };
        let name = format!("{PREFIX}{}-{}{suffix}", self.follower.id.key(), self.time);
        Ok(ComponentId::new(self.instance().store.app.clone(), name.parse()?))
    }
}

impl Followers {
    /// The state that has this `name`; `None` for any other name.
    pub(crate) fn past_named(&self, name: &ComponentId) -> Option<Past> {
        let (key, time) = name.name.as_str().strip_prefix(PREFIX)?.split_once('-')?;
        // The app decides who may ask.
        let is_named =
            |one: &Arc<Follower>| one.id.instance.store.app == name.app && one.id.key() == key;
        Some(Past {
            follower: self.all().into_iter().find(is_named)?,
            time: time.trim_end_matches(LAST).parse().ok()?,
            is_last: time.ends_with(LAST),
        })
    }

    /// The last state in each history of a site's `store`, as the office's copy. That of a deleted store is left out.
    pub(crate) fn last_states(&self, store: &ComponentId) -> Result<Vec<OfficeCopy>, CallError> {
        let desired = self.state.published();
        let last_state = |follower: Arc<Follower>| {
            let (last, Point { index, stamp }) = follower.with(|status| status.newest)?;
            let past = Past { follower, time: last.end, is_last: true };
            let is_current = Epoch(stamp.epoch).incarnation()
                >= desired.deletions().incarnation(past.instance());
            let log = (!last.is_snapshot).then_some((stamp.epoch, stamp.term, index));
            is_current.then_some(OfficeCopy { log, ..past.describe().ok()? })
        };

        let mut all = self.all();
        all.retain(|one| {
            one.id.purpose == Purpose::History
                && one.id.instance.store == *store
                && one.id.instance.site.is_some()
        });
        // A site must not be rebuilt without its data because an archive was out of reach.
        if let Some(unread) =
            all.iter().find(|one| !one.with(|status| status.is_listed) && self.is_active(one))
        {
            let why = format!(
                "the history of {} can't be read now; see: wattle store history {store}",
                unread.id.instance
            );
            return Err(CallError::new(ErrorKind::Internal, why));
        }
        Ok(all.into_iter().filter_map(last_state).collect())
    }

    /// Restores `past`.
    pub(crate) async fn restore_past(&self, past: &Past) -> Result<Restored> {
        let follower = &past.follower;
        let restored = async {
            let mut archive = self.archive(follower).await?;
            let (run, index) = locate(&mut archive, past.time, past.is_last).await?;
            let restored = self.restore(&follower.id, &mut archive, &run, index).await?;
            if archive.is_sealing && archive.faults().is_unfit(&run) {
                let damaged = restored.machine.damaged_extents(Arc::new(|| false)).await?;
                ensure!(damaged.is_empty(), "the restored data differs from its checksums");
            }
            anyhow::Ok(restored)
        };
        let outcome = Box::pin(restored).await;
        if outcome.is_err() {
            // A source may still have what is lost.
            follower.wake.notify_one();
            _ = self.save(follower).await;
        }
        outcome.with_context(|| format!("the history of {} can't be restored", past.instance()))
    }

    /// The state of each follower that should get further changes.
    pub fn describe_active(&self) -> Vec<FollowerInfo> {
        self.all()
            .iter()
            .map(|follower| self.describe(follower))
            .filter(|info| info.active)
            .collect()
    }

    fn describe(&self, follower: &Follower) -> FollowerInfo {
        let status = follower.with(|status| status.clone());
        FollowerInfo {
            instance: follower.id.instance.clone(),
            kind: follower.id.purpose,
            to: follower.id.to.clone(),
            active: self.is_active(follower),
            periods: status.periods,
            bytes: status.bytes,
            verified_ms: status.verified,
            problem: status.upkeep_problem.or(status.problem),
            failure: None,
            found: None,
        }
    }
}

impl FollowerHost {
    /// Executes a [`FollowerQuery`].
    pub fn answer(self: &Arc<Self>, question: &Question) -> Result<BodyStream, CallError> {
        let FollowerQuery { site, action } = question.read()?;
        if action == FollowerAction::Delete {
            let part = site.as_ref().map(ToString::to_string).unwrap_or_default();
            self.data.admit(question, &part, "delete history".into())?;
        }

        if action == FollowerAction::Verify {
            self.data.refresher.fresh_desired_state();
            self.add_wanted(&*self.data.state.view()?);
        }

        let covers_copies = matches!(action, FollowerAction::List | FollowerAction::Verify);
        let mut followers = self.followers.all();
        followers.retain(|one| {
            one.id.instance.store == question.target
                && (site.is_none() || one.id.instance.site == site)
                && (covers_copies || one.id.purpose == Purpose::History)
        });
        let host = Arc::clone(self);
        let lines = stream::iter(followers).map(move |one| Arc::clone(&host).execute(one, action));
        Ok(BodyStream::new(lines.buffer_unordered(CONCURRENCY).map(|info| json_line(&info))))
    }

    async fn execute(
        self: Arc<Self>,
        follower: Arc<Follower>,
        action: FollowerAction,
    ) -> FollowerInfo {
        let outcome = match action {
            FollowerAction::List => Ok(None),
            FollowerAction::Find(time) => self.find(&follower, time).await.map(Some),
            FollowerAction::Verify => {
                demand(&follower).await;
                self.verify(&follower).await.map(|()| None)
            }
            FollowerAction::Delete => self.delete(&follower).await.map(|()| None),
        };

        FollowerInfo {
            failure: outcome.as_ref().err().map(|error| format!("{error:#}")),
            found: outcome.ok().flatten(),
            ..self.followers.describe(&follower)
        }
    }

    async fn find(&self, follower: &Arc<Follower>, time: u64) -> Result<PastState> {
        let known =
            MomentSearch::new(self.followers.archive(follower).await?.catalog(), time).err();
        if matches!(known, Some(Unrestorable::After(_) | Unrestorable::Empty | Unrestorable::Lost))
        {
            demand(follower).await;
        }

        let mut archive = self.followers.archive(follower).await?;
        if follower.id.to.is_some() {
            // Other nodes may have changed their runs.
            archive.relist().await?;
        }
        let (run, _) = locate(&mut archive, time, false).await?;
        let taken_ms = run.period().map_or(time, |period| period.to_ms.min(time));
        Ok(PastState {
            name: Past { follower: Arc::clone(follower), time: taken_ms, is_last: false }.name()?,
            contract: follower.id.contract.clone(),
            taken_ms,
        })
    }

    async fn delete(&self, follower: &Follower) -> Result<()> {
        self.data.refresher.fresh_desired_state();
        ensure!(
            !self.followers.is_active(follower),
            "it is in use: first remove `history` from the store, or close its site"
        );
        self.followers.remove(follower).await
    }
}

/// Has `follower` fetch the latest changes, and waits for the attempt.
async fn demand(follower: &Follower) {
    let mut number = 0;
    follower.demands.send_modify(|(demands, _)| {
        *demands += 1;
        number = *demands;
    });
    follower.wake.notify_one();
    let mut demands = follower.demands.subscribe();
    _ = timeout(DEMAND_TIMEOUT, demands.wait_for(|(_, tried)| *tried >= number)).await;
}

/// The run that has the state at `time`, and the index of that state.
async fn locate(archive: &mut Archive, time: u64, is_last: bool) -> Result<(Run, u64)> {
    let search = if archive.is_sealing && !is_last {
        MomentSearch::sealed(archive.catalog(), archive.faults().damaged(), time)
    } else {
        MomentSearch::new(archive.catalog(), time)
    };

    let mut search = search.map_err(explain)?;
    for name in search.segments() {
        search.visit(&archive.read(name).await?);
    }
    search.finish().map_err(explain)
}

/// Each time is rounded to a second that can be restored.
fn explain(why: Unrestorable) -> anyhow::Error {
    match why {
        Unrestorable::Empty => anyhow!("the history has no complete copy of the data yet"),
        Unrestorable::Before(start) => {
            anyhow!("the history begins at {}", rfc3339(start.next_multiple_of(1000)))
        }
        Unrestorable::After(end) => {
            anyhow!(
                "the history ends at {}, and no later changes have arrived from the store; an offline site sends \
                 them with its next bundle",
                rfc3339(end)
            )
        }
        Unrestorable::Gap(Period { from_ms, to_ms }) => {
            anyhow!(
                "the history has a gap between {} and {}",
                rfc3339(from_ms),
                rfc3339(to_ms.next_multiple_of(1000))
            )
        }
        Unrestorable::Lost => anyhow!(
            "a segment of the history is damaged or missing; to read it again: wattle store history APP/STORE --verify"
        ),
        Unrestorable::Ambiguous => {
            anyhow!(
                "the store's clock was set back, so that time occurred twice: choose an earlier or a later one"
            )
        }
    }
}
