//! An external store that is being switched to another provider. Its only serving node tracks, pauses and forwards
//! writes, as the home of an embedded store does. So does the leader of a group, whose writes go to its log.

use anyhow::Result;
use tokio::sync::OwnedRwLockReadGuard;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::KeyValueRequest;

use super::KeyValueTables;
use super::guard::Held;
use super::handoff::Handoff;

/// The decision on a request to an external store.
#[derive(Debug)]
pub enum Outside {
    /// Send it to the server. A write holds this guard until the server responds, and a copy waits for that.
    Ask(Option<OwnedRwLockReadGuard<()>>),
    /// This provider has its data.
    Switched(ComponentId),
}

impl Outside {
    /// Suffix of the name under which an external store's state is kept. The same provider may have been embedded
    /// before.
    const MARK: &str = " outside";

    /// The name under which the state of `store` is kept.
    pub fn name(store: &ComponentId) -> String {
        format!("{store}{}", Self::MARK)
    }

    /// The external store whose state is kept under `name`, if it is one.
    pub fn named(name: &str) -> Option<ComponentId> {
        name.strip_suffix(Self::MARK)?.parse().ok()
    }
}

impl KeyValueTables {
    /// Decides how `request` is handled. A write waits here during the last phase of a copy.
    pub async fn admit_outside(
        &self,
        store: &ComponentId,
        request: &KeyValueRequest,
    ) -> Result<Outside> {
        self.admit_named(&Outside::name(store), request).await
    }

    /// The same for the store whose state is kept under the name `store`.
    pub(super) async fn admit_named(
        &self,
        store: &str,
        request: &KeyValueRequest,
    ) -> Result<Outside> {
        loop {
            let mut released = self.guard.watch();
            if let Some(Handoff::Switched { to }) = self.handoff(store)? {
                return Ok(Outside::Switched(to));
            }
            if !request.operation.is_write() {
                return Ok(Outside::Ask(None));
            }
            let writing = self.guard.writes_outside(store).read_owned().await;
            match self.guard.note(store, &request.bucket, request.operation.keys()) {
                // It may have been switched while this waited.
                Ok(()) if matches!(self.guard.handoff(store), Some(Handoff::Switched { .. })) => {}
                Ok(()) => return Ok(Outside::Ask(Some(writing))),
                Err(Held) => {
                    drop(writing);
                    let _ = released.changed().await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use wattle_contracts::provider::KeyValueOperation as Op;

    use super::*;
    use crate::state::Database;

    #[tokio::test]
    async fn a_copy_waits_for_writes_under_way_and_later_ones_go_to_the_other_store() {
        let folder = tempfile::tempdir().unwrap();
        let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
        let request = |operation| KeyValueRequest { bucket: "b".into(), operation };
        let (get, set) = (request(Op::Get("a".into())), request(Op::Increment("a".into(), 1)));
        let store: ComponentId = "shop/carts".parse().unwrap();
        assert_eq!(
            (Outside::named(&Outside::name(&store)), Outside::named("shop/carts")),
            (Some(store.clone()), None)
        );
        let admit = |request| Box::pin(tables.admit_outside(&store, request));
        let departure = tables.depart(&Outside::name(&store)).unwrap();

        let under_way = admit(&set).await.unwrap();
        let mut hold = Box::pin(departure.hold());
        assert!((&mut hold).now_or_never().is_none(), "its server has not answered");
        drop(under_way);
        assert_eq!(hold.await.unwrap(), [("b".to_owned(), "a".to_owned())]);

        let mut held = admit(&set);
        assert!((&mut held).now_or_never().is_none());
        assert!(matches!(admit(&get).await.unwrap(), Outside::Ask(None)));
        let other: ComponentId = "shop/other".parse().unwrap();
        departure.switch(other.clone()).await.unwrap();
        drop(departure);
        for admitted in [held.await, admit(&get).await] {
            assert!(matches!(admitted.unwrap(), Outside::Switched(to) if to == other));
        }
    }
}
