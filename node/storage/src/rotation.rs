//! Key rotation of a stopped node, which keeps all its data.
//!
//! The old and the new key sign a rotation record. It is added to the node's records, and reaches the other nodes at
//! the next start. Each step is idempotent: after a crash, the next call continues with the same new key and rotation.
//! The last step replaces the old key with the new one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use wattle_contracts::id::{Fingerprint, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Hlc, NodeKeyRotationRecord, Record, RecordBody, RecordKey, Revoked,
};
use wattle_contracts::trust::{NodeCertificate, NodeKeyRotation};
use wattle_mesh_core::records::{Stored, Write};
use wattle_mesh_net::WallClock;
use wattle_node_local::data_dir::{self, DataDir};

use crate::state::{Database, RecordTable};

/// The result of a key rotation.
#[derive(Debug)]
pub struct Rotated {
    /// The node's previous id.
    pub former: NodeId,
    /// The node's new id.
    pub node: NodeId,
    /// Whether the old id could renew certificates. That right is not transferred.
    pub was_renewer: bool,
}

/// Gives the node with this data folder a new key.
pub fn rotate(root: &Path) -> Result<Rotated> {
    let data_dir = DataDir::open(root)?;
    let _lock = data_dir.lock()?;
    let old = data_dir.known_node_key()?;
    let former = data_dir::node_id(&old);
    let certificate = data_dir.certificate()?.with_context(|| {
        format!(
            "{} has no certificate, so no mesh knows its key: delete the folder for a new one",
            data_dir.root().display()
        )
    })?;
    let new = data_dir.next_node_key()?;
    let node = data_dir::node_id(&new);

    let database = Database::open(&data_dir.database())?;
    let (held, by_new) = read(&database, &old, &new)?;
    let record = match held.iter().find_map(|stored| begun(&stored.record, former, node)) {
        Some(record) => record,
        None => rotation(&certificate, &held, &old, &new)?,
    };
    let RecordBody::NodeKeyRotation(rotated) = &record.body else {
        anyhow::bail!("the key rotation record has an unexpected type");
    };
    let certificate = if certificate.node() == node {
        certificate
    } else {
        certificate
            .with_rotation(rotated.rotation.clone())
            .context("can't transfer this node's certificate to the new key")?
    };
    if !by_new {
        RecordTable::new(database.clone(), &old).reseal(&new, &held)?;
    }
    let table = RecordTable::new(database, &new);
    table.load()?;
    table.persist(&[Write::Current(Arc::new(record))])?;
    data_dir.put_former_aside(former)?;
    data_dir.keep_certificate(&certificate)?;
    data_dir.take_next_node_key()?;
    let renewer = |stored: &Stored| stored.record.key == RecordKey::Renewer(former);
    Ok(Rotated { former, node, was_renewer: held.iter().any(renewer) })
}

/// The node's records, and whether they are already sealed with the new key.
fn read(database: &Database, old: &SigningKey, new: &SigningKey) -> Result<(Vec<Stored>, bool)> {
    let by_new = RecordTable::new(database.clone(), new);
    let is_new = by_new.is_sealed();
    let table = if is_new { by_new } else { RecordTable::new(database.clone(), old) };
    let loaded = table.load()?;
    for what in &loaded.damaged {
        tracing::warn!(what, "skipping a damaged record on disk");
    }
    let genuine = |stored: &Stored| stored.is_verified || stored.record.verify().is_ok();
    Ok((loaded.records.into_iter().filter(genuine).collect(), is_new))
}

/// The record of this rotation, if an earlier call made it.
fn begun(record: &Record, former: NodeId, node: NodeId) -> Option<Record> {
    let is_it = record.key == RecordKey::NodeKeyRotation(former) && record.version.writer == node;
    is_it.then(|| record.clone())
}

fn rotation(
    certificate: &NodeCertificate,
    held: &[Stored],
    old: &SigningKey,
    new: &SigningKey,
) -> Result<Record> {
    let (former, now) = (data_dir::node_id(old), WallClock::default().now());
    let revoked = RecordKey::Revocation(Revoked::Node(former));
    if held.iter().any(|stored| stored.record.key == revoked) {
        anyhow::bail!(
            "this node was revoked, and a new key does not change that: rejoin with a new data \
             folder and a new invitation"
        );
    }
    let retained = retained(held, former);
    let rotation = NodeKeyRotation::sign(certificate.body.mesh, old, new, now, &retained)?;
    let body = RecordBody::NodeKeyRotation(Box::new(NodeKeyRotationRecord { rotation, retained }));
    let at = Hlc { millis: now.0, counter: 0 };
    Record::sign(new, RecordKey::NodeKeyRotation(former), at, body).context(
        "can't record the key rotation; if this node has declared more than fits in the record, \
         replace it with a node that joins by invitation",
    )
}

/// The fingerprints to retain: all locally known records that the old key signed.
fn retained(held: &[Stored], former: NodeId) -> BTreeSet<Fingerprint> {
    let mut retained = BTreeSet::new();
    for Stored { record, .. } in held {
        if record.version.writer == former && !matches!(record.key, RecordKey::Cell(_)) {
            retained.extend(record.fingerprint());
        }
        if let RecordBody::Renewed(certificate) = &record.body
            && certificate.renewal.as_ref().is_some_and(|renewal| renewal.renewer() == former)
        {
            retained.extend(certificate.renewal_fingerprint().ok().flatten());
        }
    }
    retained
}

#[cfg(test)]
mod tests;
