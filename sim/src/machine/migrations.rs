//! Drives [`wattle_mesh_core::migrations`]: a start has its databases migrated, and a statement waits for those that are due.

use std::sync::Arc;

use rand::RngExt as _;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::MigrationStatus;
use wattle_mesh_core::migrations::{ASK_TIMEOUT, Schema, SchemaNeed, contract};
use wattle_mesh_core::reconciler::StartOutcome;

use super::{Calling, Cx, Machine, Wake};
use crate::wasm::{CallResults, Input, SimulatedSchema, StoreCall, StoreRequest, migration_status};

/// The size of a request for migrations, in bytes.
const REQUEST_BYTES: usize = 32;

impl Machine {
    /// Asks for the next schema that the start `number` needs. Returns false if there is none.
    pub(super) fn ask_for_schema(&mut self, number: u64, cx: &mut Cx<'_>) -> bool {
        let Some(start) = self.scheduler.starts.get(&number) else { return false };
        let is_on_trial = start.request.check.as_ref().is_some_and(|check| check.update.is_some());
        let mut needs = SchemaNeed::of(&self.desired, &start.id, is_on_trial);
        let code = self.settings.code.as_ref().filter(|_| !start.is_fallback);
        needs.retain(|need| {
            let found = Schema::find(&self.desired, &need.provider, need.schema);
            code.zip(found)
                .is_some_and(|(code, (schema, _))| code.schema(&need.provider, schema).is_some())
        });
        let Some(need) = start.schemas.next(needs) else { return false };
        if let Some(status) = self.copy_schema(&need, cx.disk).known_status() {
            self.continue_start(number, &need, status, cx);
            return true;
        }

        let Some(start) = self.scheduler.starts.get_mut(&number) else { return false };
        // The scenario's own calls have lower numbers.
        let call = cx.rng.random::<u64>() | 1 << 63;
        let (source, request) = (start.id.clone(), StoreRequest::Migrate(need.schema));
        let input = Input::Store(Arc::new(StoreCall {
            source,
            origin: self.me,
            request,
            data: Vec::new(),
        }));
        let calling = Calling {
            call,
            from: None,
            to: Some(need.provider.clone()),
            contract: contract(),
            function: "migrate".into(),
            bytes: REQUEST_BYTES,
            time: ASK_TIMEOUT,
            input,
            asked_by: None,
        };
        start.asked = Some((call, need));
        self.call(calling, cx);
        true
    }

    /// Continues the start that has made this call, if any.
    pub(super) fn schema_answered(
        &mut self,
        call: u64,
        outcome: &Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let asking = self.scheduler.starts.iter_mut().find_map(|(number, start)| {
            let (_, need) = start.asked.take_if(|(asked, _)| *asked == call)?;
            Some((*number, need))
        });
        let Some((number, need)) = asking else { return };
        let status = outcome.as_ref().map_or_else(
            |kind| MigrationStatus::Unreachable(kind.to_string()),
            |results| migration_status(results),
        );
        let status = self.copy_schema(&need, cx.disk).status(status);
        self.continue_start(number, &need, status, cx);
    }

    fn continue_start(
        &mut self,
        number: u64,
        need: &SchemaNeed,
        status: MigrationStatus,
        cx: &mut Cx<'_>,
    ) {
        let Some(start) = self.scheduler.starts.get_mut(&number) else { return };
        match start.schemas.handle(cx.now, need, status) {
            Ok(pause) => cx.wake(cx.now.plus(pause), Wake::Compiled(number)),
            Err(why) => self.end_start(number, StartOutcome::Failed(why), cx),
        }
    }

    /// The schema that `provider` must have before it executes `request`.
    pub(super) fn schema_for(
        &self,
        provider: &ComponentId,
        request: &StoreRequest,
    ) -> Option<SimulatedSchema> {
        let schema = match request {
            StoreRequest::Migrate(id) => Schema::find(&self.desired, provider, *id)?.0,
            request if request.waits_for_migrations() => Schema::due(&self.desired, provider)?,
            _ => return None,
        };
        let has_previous = Schema::has_previous(&self.desired, provider);
        Some(SimulatedSchema {
            has_previous,
            ..self.settings.code.as_ref()?.schema(provider, schema)?
        })
    }
}
