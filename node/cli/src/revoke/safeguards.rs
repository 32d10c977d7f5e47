//! The records that must outlive the key that signed them: the mesh's hardening, the members' bindings and, in a
//! hardened mesh, an admin's revocations.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use wattle_contracts::id::{Fingerprint, OperatorKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Hardening, Hlc, MemberBinding, Record, RecordBody, RecordKey, Revoked,
};
use wattle_node_api::{Base64Wire, Client, ClientError, Names, SignedRecords};

use super::preview::{Confirmation, Preview};
use crate::operator::put;
use crate::output::{labels, shown};
use crate::store::moment::Moment;

/// The safeguards that one key has signed.
#[derive(Default)]
pub(crate) struct Safeguards {
    records: Vec<Record>,
    /// Their contents, for the operator to check.
    descriptions: Vec<String>,
    /// The contents of those that are left out as a thief's.
    ended: Vec<String>,
    /// Whether a revocation is among either.
    has_revocations: bool,
}

impl Safeguards {
    /// The advice that follows their list.
    pub(crate) const CORRECTION: &str = "if a thief wrote any of them, correct it before you replace \
        secrets: wattle mesh harden --central SITE, or wattle access revoke NODE";

    /// Fetches those of the public key `signer`.
    pub(crate) async fn of(client: &Client, signer: [u8; 32]) -> Result<Self> {
        Self::since(client, signer, Hlc::default()).await
    }

    /// Fetches those that it has signed since `time`.
    pub(crate) async fn since(client: &Client, signer: [u8; 32], time: Hlc) -> Result<Self> {
        let names = Names::known_to(client).await?;
        let mut safeguards = Self::default();
        for encoded in &signed_records(client, signer).await?.safeguards {
            let record = verified(encoded, signer)?;
            if record.version.at >= time {
                safeguards.keep(describe(&record, &names), record);
            }
        }
        Ok(safeguards)
    }

    /// Fetches those of an admin. The ones that are dated from `stolen_at` on end with the key, except the hardening.
    pub(super) async fn of_admin(
        client: &Client,
        admin: OperatorKey,
        stolen_at: Option<Moment>,
    ) -> Result<Self> {
        let names = Names::known_to(client).await?;
        let signed = signed_records(client, *admin.as_bytes()).await?;
        let mut safeguards = Self::default();
        for encoded in signed.safeguards.iter().chain(&signed.revocations) {
            let record = verified(encoded, *admin.as_bytes())?;
            let date = Moment(record.version.at.written().0);
            let revocation = describe_revocation(&record);
            safeguards.has_revocations |= revocation.is_some();
            let descriptions = describe(&record, &names).into_iter().chain(revocation);
            let descriptions = descriptions.map(|text| format!("{date}  {text}"));

            if stolen_at.is_some_and(|theft| date.0 >= theft.0) && !Hardening::is_key(&record.key) {
                safeguards.ended.extend(descriptions);
            } else {
                safeguards.keep(descriptions.collect(), record);
            }
        }

        safeguards.descriptions.sort();
        safeguards.ended.sort();
        Ok(safeguards)
    }

    /// The start of the preview of their signer's revocation.
    pub(super) fn preview(&self) -> Preview {
        let mut preview = Preview {
            signed_again: self.descriptions.clone(),
            stops: self.ended.clone(),
            ..Preview::default()
        };
        if !self.records.is_empty() {
            preview.confirmation = Confirmation::AtTerminal;
            preview.advice.push(
                "a new signature is final. To leave out a thief's revocations and labels, add --stolen-at TIME; \
                 to correct the hardening afterwards: wattle mesh harden --central SITE"
                    .into(),
            );
        }
        if !self.ended.is_empty() {
            preview.confirmation = Confirmation::AtTerminal;
            preview.advice.push(
                "a key whose revocation ends is valid again, and a node whose labels end has its first ones: \
                 repeat your own changes with --key mesh.key"
                    .into(),
            );
        }
        if self.has_revocations {
            preview.confirmation = Confirmation::Always;
        }
        preview
    }

    pub(crate) fn descriptions(&self) -> &[String] {
        &self.descriptions
    }

    /// The fingerprints for the revocation to retain, since it may reach a node before the new signatures do.
    pub(super) fn fingerprints(&self) -> Result<BTreeSet<Fingerprint>> {
        Ok(self.records.iter().map(Record::fingerprint).collect::<Result<_, _>>()?)
    }

    /// Signs them with `key`. Call it once the old key is invalid: until then, that could overwrite them with records
    /// that vanish with it.
    pub(crate) async fn sign_again(&self, client: &Client, key: &SigningKey) -> Result<()> {
        for record in &self.records {
            let signed = put(client, key, record.key.clone(), record.body.clone()).await;
            signed.with_context(|| {
                format!(
                    "the old key is invalid now, but {} was not signed again: check it",
                    record.key
                )
            })?;
        }
        Ok(())
    }

    /// Adds `record`, unless the operator would see nothing of it.
    fn keep(&mut self, descriptions: Vec<String>, record: Record) {
        if !descriptions.is_empty() {
            self.descriptions.extend(descriptions.iter().map(|text| shown(text)));
            self.records.push(record);
        }
    }
}

/// The current declarations of the public key `signer`. A node before version 0.4 lists none.
pub(super) async fn signed_records(client: &Client, signer: [u8; 32]) -> Result<SignedRecords> {
    match client.get(&format!("/v1/operators/{}/records", OperatorKey::from_bytes(signer))).await {
        Err(ClientError::TooOld { .. }) => Ok(SignedRecords::default()),
        reply => Ok(reply?),
    }
}

/// Decodes a record of `signer`. A compromised node must not get a record of its own choice signed.
fn verified(encoded: &Base64Wire, signer: [u8; 32]) -> Result<Record> {
    let record: Record = encoded.read()?;
    ensure!(
        *record.version.writer.as_bytes() == signer && record.verify().is_ok(),
        "this node has presented a forged record {}, so nothing was changed: use another node",
        record.key
    );
    Ok(record)
}

/// The contents of a revocation that an admin may sign; nothing for any other record.
fn describe_revocation(record: &Record) -> Option<String> {
    match (&record.key, &record.body) {
        (RecordKey::Revocation(Revoked::Admin(_)), _) => None,
        (RecordKey::Revocation(key), RecordBody::Revocation(revocation)) => {
            let separator = if revocation.reason.is_empty() { "" } else { ": " };
            Some(format!("the revocation of {key}{separator}{}", revocation.reason))
        }
        _ => None,
    }
}

/// The contents of a hardening or a binding; nothing for any other record.
fn describe(record: &Record, names: &Names) -> Vec<String> {
    let of_binding = |binding: &MemberBinding| {
        let former = binding.former_sites.iter().map(|site| format!(", moved from {site}"));
        format!(
            "the labels of {}: {}{}",
            names.short(binding.member),
            labels(&binding.labels),
            former.collect::<String>()
        )
    };
    let Some(hardening) = Hardening::of(record) else {
        return MemberBinding::of(record).iter().map(of_binding).collect();
    };

    let central: String =
        hardening.central.iter().map(|site| format!("--central {site} ")).collect();
    let settings =
        format!("the hardening of the mesh: {central}--stop-after {}", hardening.stop_after);
    [settings].into_iter().chain(hardening.confirmed.iter().map(of_binding)).collect()
}
