//! Timers into a component: `wattle:timers/handler`.

use futures::future::BoxFuture;
use wasmtime::component::{ComponentType, Lower};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ContractId;
use wattle_contracts::record::Work;

use super::Actor;
use super::handler_input::CronEvent;
use crate::adapters::types::CRON_HANDLER;
use crate::host_services::{CallContext, TimerFiring};

/// The interface, in the version that is called.
const HANDLER: &str = "wattle:timers/handler@0.1.0";

/// `types.firing`.
#[derive(ComponentType, Lower)]
#[component(record)]
struct Firing {
    timer: String,
    planned: u64,
    attempt: u32,
}

impl Actor {
    /// Calls the component because a timer of its app is due.
    pub fn handle_timer(
        &self,
        context: CallContext,
        firing: TimerFiring,
    ) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            let counter = self.shared.outcomes.of(Work::Timer(&firing.timer));
            let handled = self.pass_firing(context, firing).await;
            counter.inspect(|counter| counter.add(&handled));
            handled
        })
    }

    async fn pass_firing(
        &self,
        context: CallContext,
        firing: TimerFiring,
    ) -> Result<(), CallError> {
        let contract: ContractId = HANDLER
            .parse()
            .map_err(|error| CallError::new(ErrorKind::Internal, format!("{error}")))?;
        let export = match self.export(Some(&contract), "handle") {
            Ok(export) => export,
            Err(missing) => {
                let export = self.exports.find(None, CRON_HANDLER).ok_or(missing)?;
                let event = CronEvent { planned: firing.planned };
                return self.call_handler(context, export, event, "the timer", |_| ()).await;
            }
        };
        let TimerFiring { timer, planned, attempt } = firing;
        let firing = Firing { timer, planned, attempt };
        self.call_handler(context, export, (firing,), "the timer", |_| {}).await
    }
}
