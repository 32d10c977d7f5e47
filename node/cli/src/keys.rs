//! `wattle node id` and `wattle access key`.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_local::timestamp;

use super::output::{print, rfc3339};
use crate::user_keys::usual_publisher_key;

#[derive(Args)]
pub(super) struct Id {
    /// The node's data folder, created if it is missing.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
}

impl Id {
    pub(super) fn run(self) -> Result<()> {
        let data_dir = DataDir::open(&self.data)?;
        let id = data_dir::node_id(&data_dir.node_key()?);
        print(&format!("{id}\n"))?;
        let (certificate, now) = (data_dir.certificate()?, timestamp::now());
        if let Some(validity) = certificate
            .and_then(|certificate| certificate.validity())
            .filter(|validity| validity.is_late(now))
        {
            // On standard error, so that the id alone can be piped.
            eprintln!(
                "its certificate is valid until {} only (see: wattle help expired-certificate); \
                 renew it with the mesh's key: wattle \
                 mesh renew {id} (or let a node do it: wattle mesh renewer)",
                rfc3339(validity.until.0)
            );
        }
        Ok(())
    }
}

#[derive(Subcommand)]
pub(super) enum KeyVerb {
    /// Generate a publisher key, which signs components.
    New(New),
    /// Show a publisher's public key.
    Show(Show),
    /// Convert an operator's private key for the program `age`, which then opens encrypted backups without Wattle.
    ToAge(ToAge),
}

#[derive(Args)]
pub(super) struct New {
    /// The file for the private key.
    #[arg(long, value_name = "FILE", default_value = "publisher.key")]
    out: PathBuf,
}

#[derive(Args)]
pub(super) struct Show {
    /// The private key: `publisher.key` in this folder, or else your own (`~/.config/wattle`).
    #[arg(value_name = "FILE", default_value_os_t = usual_publisher_key())]
    key: PathBuf,
}

#[derive(Args)]
pub(super) struct ToAge {
    /// The operator's private key.
    #[arg(value_name = "FILE")]
    key: PathBuf,
    /// The identity file to write. It is as secret as the key.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

impl KeyVerb {
    pub(super) fn run(self) -> Result<()> {
        match self {
            Self::New(verb) => {
                let key = SigningKey::generate()?;
                data_dir::write_private(&verb.out, key.to_text().as_bytes())?;
                print(&format!("{}\n", PublisherKey::from_bytes(key.public())))
            }
            Self::ToAge(verb) => {
                let identity = crate::age::identity(&data_dir::read_key(&verb.key)?);
                data_dir::write_private(&verb.out, identity.as_bytes())?;
                print(&format!("{}\n", verb.out.display()))
            }
            Self::Show(verb) => {
                let key = data_dir::read_key(&verb.key)?;
                print(&format!("{}\n", PublisherKey::from_bytes(key.public())))
            }
        }
    }
}
