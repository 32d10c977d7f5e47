//! The calls that a node's own copy serves.

use std::time::Duration;

use wattle_contracts::call::{CallHeader, CallRoute, ErrorKind, Source};
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::migrations::{CopySchema, Schema, SchemaNeed};

use super::CopiedState;
use crate::machine::stores::own_context;
use crate::machine::{Cx, Machine};
use crate::simulated_mesh::disk::DiskContents;
use crate::wasm::{COPY_TRANSACTIONS, Input, StoreContext, StoreRequest, StoreStep, respond};

impl Machine {
    /// Whether its copy serves this call of the node. A transaction that has begun on the store stays there.
    pub(in crate::machine) fn reads_copy(
        &self,
        route: &CallRoute,
        input: &Input,
        disk: &DiskContents,
    ) -> bool {
        if self.own_copy(&route.target, disk).is_none() {
            return false;
        }
        let Input::Store(call) = input else { return matches!(route.source, Source::Component(_)) };
        let StoreRequest::Sql(request) = &call.request else { return false };
        request.operation.transaction().is_none_or(|id| id >= COPY_TRANSACTIONS)
    }

    /// Executes such a call. Returns `None` for the read of a stub.
    pub(in crate::machine) fn read_copy(
        &mut self,
        header: &CallHeader,
        input: &Input,
        cx: &mut Cx<'_>,
    ) -> Option<StoreStep> {
        let Input::Store(call) = input else {
            let refusal = StoreStep::Respond(Duration::ZERO, Err(ErrorKind::NotAllowed));
            return (header.route.function == "execute").then_some(refusal);
        };
        let store = &header.route.target;
        let data = self.own_copy(store, cx.disk)?.data.as_ref()?;
        let kind = self.store_spec(store)?.kind.clone();
        let instance = self.own_instance(store)?;
        let copy = self.replicas.copies.get_mut(&instance)?;
        if copy.reader.is_none() {
            copy.reader = self.settings.code.as_ref()?.create_store(&kind);
        }

        let reader = copy.reader.as_mut()?;
        reader.serve_copy(data);
        let context = StoreContext { time_left: header.time_left, ..own_context(self.me, cx) };
        reader.execute(call, &context).map(respond)
    }

    /// The state of this node's copy, for the schema of `need`.
    pub(in crate::machine) fn copy_schema(
        &self,
        need: &SchemaNeed,
        disk: &DiskContents,
    ) -> CopySchema {
        let data = self.own_copy(&need.provider, disk).and_then(|copy| copy.data.as_ref());
        match data.zip(Schema::find(&self.desired, &need.provider, need.schema)) {
            Some((data, (schema, _))) => {
                CopySchema::of_copy(data.has_migrations(schema.migrations))
            }
            None => CopySchema::NoCopy,
        }
    }

    fn own_copy<'d>(&self, store: &ComponentId, disk: &'d DiskContents) -> Option<&'d CopiedState> {
        let instance = self.replicas.copies.keys().find(|instance| instance.store == *store)?;
        disk.copies().get(instance)
    }
}
