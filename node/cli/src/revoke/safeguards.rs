//! The records that must outlive the key that signed them: the mesh's hardening, and the members' bindings.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use wattle_contracts::id::{Fingerprint, OperatorKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hardening, Hlc, MemberBinding, Record};
use wattle_node_api::{Client, ClientError, Names, SignedRecords};

use crate::operator::put;
use crate::output::{labels, shown};

/// The safeguards that one key has signed.
#[derive(Default)]
pub(crate) struct Safeguards {
    records: Vec<Record>,
    /// Their contents, for the operator to check.
    descriptions: Vec<String>,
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
        for encoded in signed_records(client, signer).await?.safeguards {
            // A compromised node must not get a record of its own choice signed.
            let record: Record = encoded.read()?;
            ensure!(
                *record.version.writer.as_bytes() == signer && record.verify().is_ok(),
                "this node has presented a forged record {}, so nothing was changed: use another node",
                record.key
            );

            let descriptions = describe(&record, &names);
            if !descriptions.is_empty() && record.version.at >= time {
                safeguards.descriptions.extend(descriptions.iter().map(|text| shown(text)));
                safeguards.records.push(record);
            }
        }
        Ok(safeguards)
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
}

/// The current declarations of the public key `signer`. A node before version 0.4 lists none.
pub(super) async fn signed_records(client: &Client, signer: [u8; 32]) -> Result<SignedRecords> {
    match client.get(&format!("/v1/operators/{}/records", OperatorKey::from_bytes(signer))).await {
        Err(ClientError::TooOld { .. }) => Ok(SignedRecords::default()),
        reply => Ok(reply?),
    }
}

/// The contents of a safeguard; nothing for any other record.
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
