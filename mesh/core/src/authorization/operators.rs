//! Authorization of people who read or change the data of an app. The node that has the data decides, whichever way the
//! request took: its socket, its remote API, or another node.

use wattle_contracts::id::{AppName, CellName, LocalName, OperatorKey};
use wattle_contracts::record::{ProviderSpec, StoreSite};

use crate::desired_state::{DesiredState, Target};
use crate::rights::{NoRole, Rights, Role};

/// The person behind a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requester {
    /// The key that they have proven, if any.
    pub operator: Option<OperatorKey>,
    /// Whether they use a socket of the deciding node.
    pub on_socket: bool,
}

/// The use that a request makes of an app on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataUse<'a> {
    /// Reads counters, sizes or states, and no data.
    Status,
    /// Reads logs, messages or files that the node holds.
    ReadNode,
    /// Retries, moves or deletes messages that the node holds.
    ChangeMessages,
    /// Calls this component.
    Call(&'a LocalName),
    /// Reads this store.
    ReadStore(&'a LocalName),
    /// Changes this store.
    ChangeStore(&'a LocalName),
    /// Gives this store of a rebuilt site the backup that it waits for. An admin has ordered that, so whoever sets up the
    /// machine needs no key.
    Rebuild(&'a LocalName),
    /// Chooses the node or the data with which the store of this site continues.
    TakeOver(&'a LocalName, Option<StoreSite>),
    /// May reach the data of any site.
    AnySite,
}

/// The reason why a person may not use an app's data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DataDenial {
    /// They have proven no key.
    #[error(
        "this mesh is hardened, so this needs an operator's key: use --operator-key FILE, or \
         $WATTLE_OPERATOR_KEY"
    )]
    NoKey,
    /// Their key has no role here.
    #[error(transparent)]
    NoRole(#[from] NoRole),
    /// Their role does not include the app.
    #[error("{0} only has the role {1}: ask a deployer of this app, or an admin")]
    Role(OperatorKey, Role),
    /// Their right is limited to this site, and the data is not.
    #[error(
        "{0} has rights only at the site {1}, and this can affect or reveal other sites' data: ask a deployer or an admin"
    )]
    Shared(OperatorKey, CellName),
}

impl Requester {
    /// Checks that they may make this use of `app`, on a node of the site `here`.
    pub fn check(
        self,
        rights: &Rights,
        desired: &DesiredState,
        here: &CellName,
        app: &AppName,
        data_use: &DataUse<'_>,
    ) -> Result<(), DataDenial> {
        let is_keyless = matches!(data_use, DataUse::Status | DataUse::Rebuild(_));
        if self.on_socket && (!rights.is_hardened() || is_keyless) {
            return Ok(());
        }
        let Some(key) = self.operator else {
            let is_open = !rights.is_hardened() && !rights.has_operators();
            return if is_open { Ok(()) } else { Err(DataDenial::NoKey) };
        };

        let role = rights.role_at(key, here)?;
        if !role.operates(app) {
            Err(DataDenial::Role(key, role))
        } else if role.covers(app) || data_use.stays_at(here, app, rights, desired) {
            Ok(())
        } else {
            Err(DataDenial::Shared(key, here.clone()))
        }
    }
}

impl DataUse<'_> {
    /// Whether it changes only data of the site `here`, and reads only what that site is meant to hold.
    fn stays_at(
        &self,
        here: &CellName,
        app: &AppName,
        rights: &Rights,
        desired: &DesiredState,
    ) -> bool {
        // The nodes of a central site hold messages, logs and copies of all the others. Only a hardened mesh says which
        // sites those are.
        let is_central = rights.hardening().is_none_or(|it| it.central.contains(here));
        let app = desired.app(app);
        let store = |name: &LocalName| app.and_then(|app| app.providers.get(name));

        match self {
            Self::Status => true,
            Self::ReadNode => !is_central,
            Self::ChangeMessages => !is_central && !may_serve_shared_database(desired),
            Self::Call(name) => app
                .and_then(|app| Target::of(app, name))
                .is_some_and(|target| target.per() == Some(CellName::LABEL)),
            Self::ReadStore(name) => store(name).is_some_and(|spec| {
                is_site_store(spec) || (spec.kind.is_stateful() && !is_central)
            }),
            Self::ChangeStore(name) | Self::Rebuild(name) => store(name).is_some_and(is_site_store),
            Self::TakeOver(name, site) => {
                let own = StoreSite { label: CellName::LABEL.into(), value: here.to_string() };
                store(name).is_some_and(is_site_store) && *site == Some(own)
            }
            Self::AnySite => false,
        }
    }
}

/// Whether each site has its own data of a provider. An external server may be the same for all of them.
fn is_site_store(spec: &ProviderSpec) -> bool {
    spec.kind.is_stateful() && spec.per.as_deref() == Some(CellName::LABEL)
}

/// Whether this node may serve a database whose outbox has the messages of several sites.
fn may_serve_shared_database(desired: &DesiredState) -> bool {
    desired.apps().flat_map(|app| app.providers.values()).any(|spec| {
        spec.kind.is_sql()
            && !is_site_store(spec)
            && Target::Provider(spec).may_run_on(desired.labels())
    })
}
