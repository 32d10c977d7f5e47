//! `wattle node backup` and `wattle node restore`.

mod absent_keys;
mod archive;

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use futures::StreamExt as _;
use serde_json::json;
use wattle_contracts::id::NodeId;
use wattle_node_api::{BackupLine, BackupRequest, Client, ClientError, IfKnown, Progress};
use wattle_node_local::data_dir::DataDir;
use wattle_node_stores::backup::{self, OnDamage};

use self::archive::{Decrypted, Unencrypted};
use super::NodeArgs;
use super::age::{Decryption, Encryption, is_encrypted, warn_of_name};
use super::output::{print, print_outcome, shown};

/// Back up a node's data folder while the node runs.
///
/// The backup has the node's key, records, stores, messages, component files and audit log. All stores are copied at
/// one point in time. Running the command again replaces the backup; the previous one can be restored until the new
/// one is complete. It lists the keys that are not in the backup, such as the mesh's.
#[derive(Args)]
pub(super) struct Backup {
    /// The destination: a new folder, or an earlier backup. Keep it private, because it holds the node's key. With
    /// --encrypt-to, it is a file.
    #[arg(value_name = "FOLDER")]
    to: PathBuf,
    #[command(flatten)]
    encryption: Encryption,
    /// With --encrypt-to: replace an existing file, once the new one is complete.
    #[arg(long, requires = "encrypt_to")]
    replace: bool,
    /// The node's data folder.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
    /// The operator's private key, which a hardened mesh requires. Default: `operator.key` in the data folder, or your own.
    #[arg(long, value_name = "FILE", env = "WATTLE_OPERATOR_KEY")]
    operator_key: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Restore a data folder from a backup.
///
/// Every file is verified. The node must not be running elsewhere: two nodes can't share a key.
#[derive(Args)]
pub(super) struct Restore {
    /// The backup: a folder, or an encrypted file.
    #[arg(value_name = "FOLDER")]
    from: PathBuf,
    #[command(flatten)]
    decryption: Decryption,
    /// The data folder to create: a new one, or that of an interrupted restore.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
    /// Skip and list damaged or missing files, instead of failing.
    #[arg(long)]
    skip_damaged: bool,
}

impl Backup {
    pub(super) async fn run(self) -> Result<()> {
        let to = std::path::absolute(&self.to)?;
        let key = NodeArgs::local(&self.data).with_key(self.operator_key.clone()).operator_key();
        let client = Client::new(&self.data.join("api.sock"), key);
        let (node, verified) = if self.encryption.is_wanted() {
            let file = self.encryption.create(&client, &to, self.replace).await?;
            let folder = Unencrypted::new_in(&self.data)?;
            let copied = self.copy(&client, folder.path()).await?;
            folder.encrypt(file)?;
            copied
        } else {
            warn_of_name(&to);
            self.copy(&client, &to).await?
        };
        clear();
        let absent = absent_keys::of(&self.data);
        let folder = to.display().to_string();
        let outcome =
            json!({ "folder": folder, "node": node, "verified": verified, "not_included": absent });
        print_outcome(self.json, &outcome, &format!("{folder}\n"))?;
        eprintln!("backed up {node}; to restore it: wattle node restore {}", to.display());
        if !self.json {
            eprint!("{}", absent_keys::text(&absent));
        }
        if !verified {
            eprintln!(
                "the node runs Wattle 0.2, which neither verifies a backup nor copies all stores at one moment: \
                 upgrade it"
            );
        }
        Ok(())
    }

    /// Writes the backup to the folder `to`. Returns the node, and whether it has verified the backup.
    async fn copy(&self, client: &Client, to: &Path) -> Result<(NodeId, bool)> {
        let copied = match client.post_lines("/v1/backup", &BackupRequest { to: to.into() }).await {
            Ok(lines) => {
                let mut lines = Box::pin(lines);
                loop {
                    let Some(IfKnown(line)) = lines.next().await.transpose()? else {
                        bail!("the node stopped during the backup; run this command again");
                    };
                    match line {
                        Some(BackupLine::Copied(progress)) => show(progress),
                        Some(BackupLine::Done { node, verified }) => break (node, verified),
                        Some(BackupLine::Failed { why }) => bail!("the backup failed: {why}"),
                        None => {}
                    }
                }
            }
            // No node runs on the folder, so this process copies it.
            Err(error) if error.is_nobody() => {
                (backup::make_of_stopped(&self.data, to, &mut on_progress)?, true)
            }
            Err(error @ ClientError::TooOld { .. }) => {
                bail!("{error}; or stop the node, and run this command again")
            }
            Err(error) => return Err(error.into()),
        };
        Ok(copied)
    }
}

impl Restore {
    pub(super) fn run(self) -> Result<()> {
        let on_damage = if self.skip_damaged { OnDamage::Skip } else { OnDamage::Fail };
        let decrypt = || Decrypted::new(&self.from, &self.decryption, &self.data);
        let decrypted =
            is_encrypted(&self.from).then(decrypt).transpose().context("nothing was restored")?;
        let folder = decrypted.as_ref().map_or_else(|| self.from.clone(), Decrypted::path);

        let restored = backup::restore(&folder, &self.data, on_damage, &mut on_progress);
        clear();
        let restored = restored?;
        for (file, damage) in &restored.skipped {
            eprintln!("left out: {}", shown(&format!("{} ({damage})", file.display())));
        }
        let node = restored.node;
        print(&format!("{node}\n"))?;
        eprintln!(
            "start it with its saved settings: wattle up --data {}. It must not run anywhere \
             else: two nodes can't share a key",
            self.data.display()
        );
        Ok(())
    }
}

fn on_progress(progress: Progress) -> Result<()> {
    show(progress);
    Ok(())
}

/// Shows the progress, if standard error is a terminal.
fn show(Progress { files, done, of }: Progress) {
    let mut out = std::io::stderr();
    if out.is_terminal() {
        let what = if files { "files" } else { "rows of the database" };
        let _ = write!(out, "\r\x1b[K{done} of {of} {what}");
    }
}

fn clear() {
    let mut out = std::io::stderr();
    if out.is_terminal() {
        let _ = write!(out, "\r\x1b[K");
    }
}
