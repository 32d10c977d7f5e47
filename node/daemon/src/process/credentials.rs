//! Obtains a node's certificate: from the mesh key, an invitation, a file, a newly created mesh, or its own data
//! folder.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{NodeId, OperatorKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Admin, OperatorsOnlyPolicy, RecordBody, RecordKey};
use wattle_contracts::trust::{InvitationBody, Invited, NodeCertificate, Token, UnixMillis};
use wattle_mesh_core::homes::HomeDirectoryBuilder;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_local::timestamp::rfc3339;
use wattle_node_storage::state::{Database, RecordTable};

use super::lifecycle::UpOptions;
use super::own_site::SavedSite;

/// The credentials that make a node a member of its mesh.
pub(super) struct NodeCredentials {
    pub(super) certificate: NodeCertificate,
    /// The key of a mesh that was just created for this node alone. It is never stored.
    pub(super) throw_away: Option<SigningKey>,
}

impl From<NodeCertificate> for NodeCredentials {
    fn from(certificate: NodeCertificate) -> Self {
        Self { certificate, throw_away: None }
    }
}

/// Gives a stopped node its certificate, according to `options`.
pub fn admit(options: &mut UpOptions) -> Result<NodeCertificate> {
    let data_dir = DataDir::open(&options.data)?;
    let _lock = data_dir.lock()?;
    let belonging = load_credentials(&data_dir, options, &data_dir.node_key()?)?;
    if data_dir.is_dev(belonging.certificate.body.mesh) {
        bail!(
            "the data folder {} belongs to a development node (wattle up --dev), whose mesh no \
             other node can join: delete it, or choose another one with --data",
            data_dir.root().display()
        );
    }
    Ok(belonging.certificate)
}

/// Gives a stopped node its certificate by the invitation to an offline site, and keeps the invitation's key.
pub fn join_offline(data: &Path, token: &Token) -> Result<NodeCertificate> {
    let data_dir = DataDir::open(data)?;
    let _lock = data_dir.lock()?;
    let now = WallClock::default().now();
    let certificate = by_invitation(&data_dir, token, &data_dir.node_key()?, now)?;
    // The certificate comes last: a node that has it is not asked for the invitation again.
    data_dir.keep_invitation_key(&token.key()?)?;
    data_dir.keep_certificate(&certificate)?;
    Ok(certificate)
}

/// The node's certificate: a new one if the options name a source, otherwise the stored one. An invitation's join
/// addresses and node attributes are written to `options`.
pub(super) fn load_credentials(
    data_dir: &DataDir,
    options: &mut UpOptions,
    key: &SigningKey,
) -> Result<NodeCredentials> {
    let (id, now) = (data_dir::node_id(key), WallClock::default().now());
    let belonging = if let Some(path) = &options.mesh_key {
        let certificate = NodeCertificate::issue(&data_dir::read_authority(path)?, id, now, None)?;
        // The same flags on every start: a new date would only make the certificate depend on the clock of this start.
        let is_as_good = |old: &NodeCertificate| {
            let terms = |one: &NodeCertificate| (one.body.mesh, one.body.node, one.body.expires);
            terms(old) == terms(&certificate)
                && old.key_rotations == certificate.key_rotations
                && old.invitation.is_none()
                && prove(old, id).is_ok()
        };
        let certificate = data_dir.certificate()?.filter(is_as_good).unwrap_or(certificate);
        of_own_mesh(data_dir, certificate, &format!("{} is the key of", path.display()))?.into()
    } else if let Some(token) = options.invite.clone() {
        for address in token.join.iter().filter_map(|address| address.parse().ok()) {
            // An earlier start with this invitation has saved its addresses.
            if !options.join.contains(&address) {
                options.join.push(address);
            }
        }
        by_invitation(data_dir, &token, key, now)?.into()
    } else if let Some(path) = &options.certificate {
        let text = wattle_node_local::input::credential_file(path)
            .with_context(|| format!("can't read the certificate {}", path.display()))?;
        let certificate = data_dir::certificate_in(&text)
            .with_context(|| format!("can't use the certificate {}", path.display()))?;
        // The same flags on every start: it may have been renewed since.
        let goes_on = |old: &NodeCertificate| {
            let is_same = old.unrenewed().without_rotations() == certificate;
            is_same || (old.body.mesh == certificate.body.mesh && old.supersedes(&certificate))
        };
        let kept = data_dir.certificate()?.filter(goes_on);
        let offered = check(&certificate, id, now)
            .with_context(|| format!("can't use the certificate {}", path.display()));
        kept_or(kept, offered.map(|()| certificate), id, now)?.into()
    } else if let Some(certificate) = data_dir.certificate()? {
        if options.dev && !data_dir.is_dev(certificate.body.mesh) {
            bail!(
                "the data folder {} belongs to a node of the mesh {}, which is not a development \
                 mesh; choose another folder with --data, or omit --dev",
                data_dir.root().display(),
                certificate.body.mesh
            );
        }
        prove(&certificate, id).context("this node's certificate is not valid")?;
        certificate.into()
    } else if options.dev {
        let authority = SigningKey::generate()?;
        let certificate = NodeCertificate::issue(&authority, id, now, None)?;
        data_dir.keep_certificate(&certificate)?;
        data_dir.mark_dev(certificate.body.mesh)?;
        NodeCredentials { certificate, throw_away: Some(authority) }
    } else {
        bail!(
            "this node has no certificate, so no mesh would admit it. Either\n  - use an \
             invitation: wattle up --invite TOKEN (the holder of the mesh's key creates one: \
             wattle invite)\n  - or create a mesh: wattle up -d\n  - or create a mesh with its \
             key in a file of your choice: wattle mesh init --out mesh.key, then: wattle up \
             --mesh-key mesh.key\n  - or let the holder of the mesh's key admit this node: wattle \
             mesh admit {id} --key mesh.key --out node.paper, then: wattle up --paper \
             node.paper\n  - or try it alone on this machine: wattle up --dev"
        );
    };

    // The certificate is kept last, so that a node whose labels are refused can start as before.
    let site = SavedSite::read(data_dir);
    site.bind(&belonging.certificate, &mut options.labels)?;
    site.check_relabelling(data_dir, &options.labels)?;
    if data_dir.certificate()?.as_ref() != Some(&belonging.certificate) {
        check_homes(data_dir, key, &belonging.certificate)?;
        data_dir.keep_certificate(&belonging.certificate)?;
    }
    Ok(belonging)
}

/// Refuses a new invitation after which a hardened mesh would start a store empty.
fn check_homes(data_dir: &DataDir, key: &SigningKey, certificate: &NodeCertificate) -> Result<()> {
    if certificate.invitation.is_none() || !data_dir.database().exists() {
        return Ok(());
    }

    let loaded = RecordTable::new(Database::open(&data_dir.database())?, key).load()?;
    for damage in &loaded.damaged {
        tracing::warn!("a stored record is damaged: {damage}");
    }

    let current = loaded.records.iter().filter(|it| !it.is_lost).map(|it| &it.record);
    let stranded = HomeDirectoryBuilder::of(current).stranded_by_invitation(certificate);
    let Some((instance, home)) = stranded.first() else { return Ok(()) };
    bail!(
        "this invitation was not used: with its labels, {instance} would start empty, although \
         node {} has its data. Start this node as before, and move the store to a machine that \
         stays (wattle store mv {} --to NODE). Then move the node (wattle site move NODE SITE), \
         or use the invitation. If the data is outdated, as in a backup from before a move, join \
         with an empty data folder, and revoke the former node",
        home.short(),
        instance.store
    )
}

fn by_invitation(
    data_dir: &DataDir,
    token: &Token,
    key: &SigningKey,
    now: UnixMillis,
) -> Result<NodeCertificate> {
    let id = data_dir::node_id(key);
    let invitation = &token.invitation;
    if invitation.body.invited != Invited::Node {
        bail!(
            "this invitation is for an operator, not for a node: wattle access operator accept TOKEN"
        );
    }
    // The same flags on every start: a node that has joined keeps its certificate, including any that the authority
    // has issued since.
    let by_this =
        |certificate: &NodeCertificate| certificate.invite_key() == Some(invitation.body.key);
    let kept = data_dir.certificate()?.filter(by_this);
    let certificate = NodeCertificate::by_invitation(invitation.clone(), &token.key()?, key, now)?;
    let offered = check(&certificate, id, now).with_context(|| unusable(&invitation.body, now));
    let certificate = kept_or(kept, offered.map(|()| certificate), id, now)?;
    of_own_mesh(data_dir, certificate, "the invitation is to")
}

/// Chooses between the certificate in the data folder and the one that a flag offers. A node that was admitted before
/// starts with the former whatever its dates are, unless only the latter is valid now.
fn kept_or(
    kept: Option<NodeCertificate>,
    offered: Result<NodeCertificate>,
    id: NodeId,
    now: UnixMillis,
) -> Result<NodeCertificate> {
    match kept.filter(|kept| prove(kept, id).is_ok()) {
        Some(kept) if offered.is_err() || kept.check_time(now).is_ok() => Ok(kept),
        _ => offered,
    }
}

/// Explains why an invitation can't be used to create a certificate now.
fn unusable(invitation: &InvitationBody, now: UnixMillis) -> String {
    let at = |time: UnixMillis| rfc3339(time.0);
    let here = format!("by this machine's clock, it is {} (is the clock right?)", at(now));
    match invitation {
        InvitationBody { expires, .. } if *expires < now => format!(
            "the invitation expired at {}; {here}. If it is, ask for another one (wattle invite)",
            at(*expires)
        ),
        InvitationBody { issued, .. } if *issued > now => {
            format!("the invitation is not valid until {}; {here}", at(*issued))
        }
        _ => "this invitation can't be used; ask for another one (wattle invite)".into(),
    }
}

/// Returns `certificate`, unless the folder belongs to another mesh.
fn of_own_mesh(
    data_dir: &DataDir,
    certificate: NodeCertificate,
    what: &str,
) -> Result<NodeCertificate> {
    if let Some(old) = data_dir.certificate()?
        && old.body.mesh != certificate.body.mesh
    {
        bail!(
            "the data folder {} belongs to {}, and {what} {}; a node belongs to one mesh: choose \
             another folder with --data, or move this one away to leave its mesh for good",
            data_dir.root().display(),
            old.body.mesh,
            certificate.body.mesh
        );
    }
    Ok(certificate)
}

/// Checks the signatures and the dates.
fn check(certificate: &NodeCertificate, id: NodeId, now: UnixMillis) -> Result<()> {
    Ok(certificate.verify(certificate.body.mesh, id, now)?)
}

/// Checks only the signatures.
fn prove(certificate: &NodeCertificate, id: NodeId) -> Result<()> {
    Ok(certificate.prove(certificate.body.mesh, id)?)
}

/// Makes the owner of the data folder the admin of a mesh that was made for this node alone.
pub(super) async fn make_admin(
    data_dir: &DataDir,
    mesh: &Mesh,
    authority: &SigningKey,
) -> Result<()> {
    let operator = data_dir.operator_key_or_new()?;
    let admin = RecordKey::Admin(OperatorKey::from_bytes(operator.public()));
    let named = RecordBody::Admin(Admin { name: "dev".into() });
    for (about, body) in [
        (admin, named),
        (RecordKey::OperatorsOnly, RecordBody::OperatorsOnly(OperatorsOnlyPolicy::default())),
    ] {
        let record = mesh.causal_context(about.clone()).await?.sign(authority, about, body)?;
        mesh.take_record(record).await?;
    }
    Ok(())
}

/// Saves each renewed certificate of this node.
pub(super) async fn keep_renewed(data_dir: DataDir, mesh: Mesh, stop: CancellationToken) {
    let mut certificate = mesh.watch_certificate();
    // One that is not on the disk yet may have come with the records.
    let mut kept = data_dir.certificate().ok().flatten();
    loop {
        let newest = certificate.borrow_and_update().clone();
        if kept.as_ref() != Some(&newest) {
            match data_dir.keep_certificate(&newest) {
                Ok(()) => {
                    let until = newest.validity().map(|validity| rfc3339(validity.until.0));
                    tracing::info!(until, "this node has a new certificate");
                }
                Err(error) => {
                    tracing::error!(error = format!("{error:#}"), "can't save the new certificate")
                }
            }
            kept = Some(newest);
        }
        tokio::select! {
            changed = certificate.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Reports that this is a single-node development mesh.
pub(super) fn announce_dev(data_dir: &DataDir, key: &Arc<SigningKey>) {
    tracing::warn!(
        node = %data_dir::node_id(key),
        operator = %data_dir.operator_key_path().display(),
        "a mesh for development: this node alone, on loopback. Its authority's key was discarded, \
         so no other node can be admitted; the owner of the data folder is its admin"
    );
}
