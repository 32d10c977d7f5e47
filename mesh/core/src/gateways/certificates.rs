//! Decides which sites get an intermediate certificate, from whom, and for how long the certificates are valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{CellName, ConfigName, LabelCondition as _, NodeId};
use wattle_contracts::record::{
    App, AppVersion, GatewayHost, HttpsRoot, Record, RecordKey, Right, Secret, SiteCertificate,
    SiteRecord as _, SiteValues, ValuePlace,
};
use wattle_contracts::trust::UnixMillis;

use crate::rights::Rights;
use crate::roster::{Roster, RosterMember, SiteState};
use crate::sites::fill_values;

const fn days(count: u64) -> Duration {
    Duration::from_secs(count * 24 * 3600)
}

/// The validity of a site's intermediate. A stolen gateway can act as its site for this long.
const SITE_LIFETIME: Duration = days(730);

/// The age at which it is replaced. A site can therefore be without contact for 18 months.
const SITE_RENEWAL_AGE: Duration = days(182);

/// The time before its issue from which it is valid, for devices whose clocks are behind.
const BACKDATING: Duration = days(30);

/// A gateway's own certificate is valid for this long in each direction, which tolerates a clock that is months off, and
/// keeps it below the 398 days that browsers accept.
const LEAF_REACH: Duration = days(182);

/// The time before the end of a site's intermediate or of the root from which that is a problem.
pub const EXPIRY_WARNING: Duration = days(120);

/// The period in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its start.
    pub begins: UnixMillis,
    /// Its end.
    pub expires: UnixMillis,
}

/// An intermediate that is to be signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateOrder {
    /// The site.
    pub site: CellName,
    /// The names and addresses that it may sign for.
    pub hosts: BTreeSet<GatewayHost>,
    /// The gateways that get its key.
    pub gateways: BTreeSet<NodeId>,
    /// Its validity.
    pub validity: Validity,
}

/// A node that is alive, with the facts that could keep it from issuing.
#[derive(Debug, Clone, Copy)]
pub struct IssuerCandidate {
    /// Its id.
    pub node: NodeId,
    /// Whether it knows certificates.
    pub reads_0_4: bool,
    /// Whether it is another node at a leaf, which lacks the values and certificates of other sites.
    pub is_at_leaf: bool,
    /// Whether its clock is wrong, by which it would date every certificate.
    pub has_wrong_clock: bool,
}

/// Whether `node` has the key of `root` under its present or a former id, and may use it.
pub fn is_issuer(root: &HttpsRoot, rights: &Rights, node: NodeId) -> bool {
    root.key.keys.iter().any(|key| rights.present(key.node) == node)
        && !rights.is_expelled(node)
        && (!rights.is_hardened() || rights.is_central(node))
}

/// The issuer whose turn it is. Nobody waits for one that will not act. If two write at once, either certificate is good.
pub fn next_issuer(
    root: &HttpsRoot,
    rights: &Rights,
    alive: impl IntoIterator<Item = IssuerCandidate>,
) -> Option<NodeId> {
    let acting =
        alive.into_iter().filter(|it| it.reads_0_4 && !it.is_at_leaf && !it.has_wrong_clock);
    acting.map(|it| it.node).filter(|node| is_issuer(root, rights, *node)).min()
}

/// Those of a site's `members` that may have its keys. Any node can claim a site, so that counts only at a site whose
/// machines all do.
pub fn entitled(mut members: Vec<(NodeId, &RosterMember)>) -> Vec<(NodeId, &RosterMember)> {
    let is_bound = |member: &RosterMember| member.bound.contains_key(CellName::LABEL);
    if members.iter().any(|(_, member)| is_bound(member)) {
        members.retain(|(_, member)| is_bound(member));
    }
    members
}

/// The sites whose intermediate is missing, old, or no longer right for their hosts or machines. Hosts that `root` does
/// not cover are left out: their gateways report that.
pub fn orders<'a>(
    root: &HttpsRoot,
    records: impl IntoIterator<Item = &'a Record>,
    roster: &Roster,
    rights: &Rights,
    now: UnixMillis,
) -> Vec<CertificateOrder> {
    let (mut apps, mut values, mut issued) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    let mut of_apps = Vec::new();
    for record in records {
        if let Some(app) = record.app() {
            let previous = app.update.as_ref().map(|update| &*update.previous);
            apps.extend([app].into_iter().chain(previous).filter_map(gateway_of));
        } else if let RecordKey::Other(key) = &record.key
            && let Right::App(app) = &key.right
        {
            of_apps.push((app, record));
        } else if let Some((site, of_site)) = SiteValues::of(record) {
            values.insert(site, of_site);
        } else if let Some((site, certificate)) = SiteCertificate::of(record)
            // What others have written may lie about its contents. A revoked issuer may have kept the site's key.
            && is_issuer(root, rights, rights.present(record.version.writer))
        {
            issued.insert(site, certificate);
        }
    }

    // A site runs an earlier version until its window, after a rollback, and while it is away. It may skip several.
    of_apps.retain(|(name, _)| apps.iter().any(|app| app.name == **name));
    let earlier =
        of_apps.iter().filter_map(|(_, it)| AppVersion::read(&it.key, &it.body)?.1.record);
    apps.extend(earlier.filter_map(|record| gateway_of(record.app()?)));

    let mut members = BTreeMap::<CellName, Vec<_>>::new();
    for (node, member) in roster.members().filter(|(_, member)| member.is_described()) {
        members.entry(member.site()).or_default().push((node, member));
    }
    let is_closed = |site: &CellName| {
        roster.site(site).is_some_and(|site| matches!(site.state, SiteState::Closed(_)))
    };

    let order = |(site, members): (CellName, Vec<_>)| {
        let (mut hosts, gateways) = wanted(&apps, &site, values.get(&site), members);
        hosts.retain(|host| root.covers(host));
        let current = issued.get(&site).filter(|current| current.root == root.digest());
        let validity = site_validity(root, current, now);
        let order = CertificateOrder { site, hosts, gateways, validity };
        let is_due = current.is_none_or(|current| order.replaces(current));
        (is_due && !order.hosts.is_empty()).then_some(order)
    };
    members.into_iter().filter(|(site, _)| !is_closed(site)).filter_map(order).collect()
}

/// The validity of the certificate that a gateway signs for itself at `now`.
pub fn leaf_validity(site: &SiteCertificate, now: UnixMillis) -> Validity {
    // A machine without a battery starts in 1970, and its devices know better.
    let now = now.max(site.begins.plus(BACKDATING)).min(site.expires);
    Validity {
        begins: before(now, LEAF_REACH).max(site.begins),
        expires: now.plus(LEAF_REACH).min(site.expires),
    }
}

impl CertificateOrder {
    fn replaces(&self, current: &SiteCertificate) -> bool {
        let holders: BTreeSet<NodeId> = current.key.keys.iter().map(|key| key.node).collect();
        self.hosts != current.hosts
            || self.gateways != holders
            || self.validity.expires >= current.expires.plus(SITE_RENEWAL_AGE)
            // It was signed by a clock that was ahead.
            || self.validity.begins.plus(BACKDATING) < current.begins
    }
}

/// The parts of `app` that decide its hosts, if it serves HTTPS.
fn gateway_of(app: &App) -> Option<App> {
    let gateway = app.gateway.clone().filter(|gateway| gateway.https)?;
    Some(App { gateway: Some(gateway), site: app.site.clone(), ..App::new(app.name.clone()) })
}

/// The hosts of `site`, and those of its `members` that serve them.
fn wanted(
    apps: &[App],
    site: &CellName,
    values: Option<&SiteValues>,
    members: Vec<(NodeId, &RosterMember)>,
) -> (BTreeSet<GatewayHost>, BTreeSet<NodeId>) {
    let members = entitled(members);

    let (mut hosts, mut gateways) = (BTreeSet::new(), BTreeSet::new());
    let filled =
        apps.iter().flat_map(|app| states(app, values).into_iter().map(|it| fill_values(app, &it)));
    for spec in filled.filter_map(|app| app.gateway) {
        let serving = members.iter().filter(|(_, member)| spec.on.matches(&member.labels()));
        let serving: Vec<NodeId> = serving.map(|(node, _)| *node).collect();
        if !serving.is_empty() {
            hosts.extend(spec.hosts(site));
            gateways.extend(serving);
        }
    }
    (hosts, gateways.into_iter().take(Secret::MAX_NODES).collect())
}

/// The values with which a site may run the gateway of `app`. It keeps a former value or the default until its window, and
/// after a rollback.
fn states(app: &App, values: Option<&SiteValues>) -> Vec<BTreeMap<ConfigName, String>> {
    let Some(values) = values else { return vec![BTreeMap::new()] };
    let mut states = vec![values.values.clone()];
    let places = [ValuePlace::GatewayAddress, ValuePlace::GatewayName];
    for name in places.into_iter().flat_map(|place| app.site.at(place)) {
        for former in values.earlier(name).chain(app.site.default_of(name)) {
            let mut state = values.values.clone();
            state.insert(name.clone(), former.to_owned());
            states.push(state);
        }
    }
    states
}

/// The validity of an intermediate that is signed at `now`. An issuer whose clock is behind shortens none.
fn site_validity(root: &HttpsRoot, current: Option<&SiteCertificate>, now: UnixMillis) -> Validity {
    let fresh = now.plus(SITE_LIFETIME).max(current.map_or(UnixMillis(0), |it| it.expires));
    Validity { begins: before(now, BACKDATING), expires: fresh.min(root.expires) }
}

fn before(moment: UnixMillis, span: Duration) -> UnixMillis {
    UnixMillis(moment.0.saturating_sub(span.as_millis().try_into().unwrap_or(u64::MAX)))
}
