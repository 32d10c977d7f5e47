//! Encrypts and decrypts backups with the program `age`.
//!
//! An operator's key is an Ed25519 key, which `age` accepts in the formats of SSH.

mod program;
mod ssh_key;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{self, Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use tempfile::NamedTempFile;
use wattle_contracts::id::OperatorKey;
use wattle_contracts::key::SigningKey;
use wattle_node_api::{Client, OperatorsReply};
use wattle_node_local::input::{credential_file, variable};
use zeroize::Zeroizing;

pub(crate) use self::program::{OutputClosed, Program};
pub(crate) use self::ssh_key::identity;
use crate::user_keys::usual_operator_key;

/// The first bytes of an encrypted file.
const MAGIC: &[u8] = b"age-encryption.org/v1\n";

/// The flag that encrypts a file.
#[derive(Args, Clone, Default)]
pub(crate) struct Encryption {
    /// Encrypt the file to this public key: operator:… or age1…. Repeatable; each key can decrypt it. Needs the program
    /// `age`.
    #[arg(long, value_name = "KEY")]
    encrypt_to: Vec<Recipient>,
}

/// The flag that decrypts a file.
#[derive(Args, Clone, Default)]
pub(crate) struct Decryption {
    /// The private key for an encrypted file: an operator's, or an identity file of `age`. Default: your operator key.
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// A file that is being encrypted. It gets its name only once it is complete.
pub(crate) struct EncryptedFile {
    input: ChildStdin,
    age: Program,
    draft: NamedTempFile,
    path: PathBuf,
}

#[derive(Clone)]
enum Recipient {
    Operator(OperatorKey),
    Age(String),
}

impl Encryption {
    pub(crate) fn is_wanted(&self) -> bool {
        !self.encrypt_to.is_empty()
    }

    /// Checks the recipients, and begins the file `path`.
    pub(crate) async fn create(
        &self,
        client: &Client,
        path: &Path,
        replace: bool,
    ) -> Result<EncryptedFile> {
        let shown = path.display();
        // Without its key, nobody can tell whether an existing file is an earlier backup of the same data.
        if let Ok(other) = path.symlink_metadata() {
            ensure!(other.is_file(), "{shown} is not a regular file: choose another name");
            ensure!(
                replace || other.len() == 0,
                "{shown} exists: choose another name, or add --replace"
            );
        }
        self.check_not_revoked(client).await?;
        let trial = Program::start(self.command().stdin(Stdio::null()).stdout(Stdio::null()))?;
        trial.finish().context("can't encrypt to the keys of --encrypt-to")?;

        let path = path::absolute(path)?;
        let draft = NamedTempFile::new_in(path.parent().unwrap_or(&path))
            .with_context(|| format!("can't write {shown}"))?;
        let mut age = Program::start(
            self.command().stdin(Stdio::piped()).stdout(draft.as_file().try_clone()?),
        )?;
        Ok(EncryptedFile { input: age.input()?, age, draft, path })
    }

    /// Keeps a nightly job from encrypting to a lost key. A stopped node can't be asked.
    async fn check_not_revoked(&self, client: &Client) -> Result<()> {
        let known: OperatorsReply = match client.get("/v1/operators").await {
            Err(error) if error.is_nobody() => return Ok(()),
            reply => reply?,
        };
        for recipient in &self.encrypt_to {
            let Recipient::Operator(key) = recipient else { continue };
            let key = key.to_string();
            ensure!(
                !known.revoked.iter().any(|revoked| revoked.key.ends_with(&key)),
                "{key} was revoked: encrypt to another key; see: wattle access operator ls"
            );
        }
        Ok(())
    }

    fn command(&self) -> Command {
        let mut command = Command::new("age");
        for recipient in &self.encrypt_to {
            command.arg("--recipient").arg(match recipient {
                Recipient::Operator(key) => ssh_key::recipient(key.as_bytes()),
                Recipient::Age(text) => text.clone(),
            });
        }
        command
    }
}

impl Decryption {
    /// Writes the content of `file` to `output`. After an error, that may have a part of it. `own_key` is the default key.
    pub(crate) fn decrypt(
        &self,
        file: &Path,
        own_key: Option<PathBuf>,
        output: Stdio,
    ) -> Result<()> {
        let own_key = own_key.or_else(|| variable("WATTLE_OPERATOR_KEY").map(PathBuf::from));
        let own_key = own_key.unwrap_or_else(|| usual_operator_key(Path::new(".")));
        let key = self.identity.clone().unwrap_or(own_key);
        let text = credential_file(&key).with_context(|| {
            format!(
                "{} is encrypted, so name its key with --identity: can't read {}",
                file.display(),
                key.display()
            )
        })?;
        let identity: Zeroizing<String> =
            SigningKey::from_text(&text).map_or(text, |key| identity(&key));

        // The key goes through a pipe, so that it is in no further file.
        let mut command = Command::new("age");
        command.args(["--decrypt", "--identity", "-"]).arg(path::absolute(file)?);
        let mut age = Program::start(command.stdin(Stdio::piped()).stdout(output))?;
        let sent = write_trimmed(age.input()?, &identity);
        age.finish().with_context(|| {
            format!(
                "can't decrypt {} with {} (to use another key: --identity FILE)",
                file.display(),
                key.display()
            )
        })?;
        Ok(sent?)
    }
}

impl EncryptedFile {
    /// The pipe that takes the content.
    pub(crate) fn input(&mut self) -> &mut ChildStdin {
        &mut self.input
    }

    /// Ends the content. If that was `written` completely, gives the file its name, durably.
    pub(crate) fn finish<T>(self, written: Result<T>) -> Result<T> {
        let Self { input, age, draft, path } = self;
        drop(input);

        // If the disk is full, the writer has only seen a broken pipe.
        let failed = || format!("can't write {}", path.display());
        age.finish().with_context(failed)?;
        let written = written?;

        let keep = || -> Result<()> {
            draft.as_file().sync_all()?;
            draft.persist(&path)?;
            Ok(File::open(path.parent().unwrap_or(&path))?.sync_all()?)
        };
        keep().with_context(failed).map(|()| written)
    }
}

impl FromStr for Recipient {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        if text.starts_with("age1") {
            return Ok(Self::Age(text.into()));
        }
        let key = text.parse::<OperatorKey>();
        key.map(Self::Operator)
            .context("expected operator:… from `wattle access operator ls`, or age1…")
    }
}

/// Whether `path` is a file in the format of `age`.
pub(crate) fn is_encrypted(path: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    path.is_file()
        && File::open(path).is_ok_and(|file| file.read_exact_at(&mut start, 0).is_ok())
        && start == MAGIC
}

/// Warns if the name of an unencrypted backup suggests otherwise.
pub(crate) fn warn_of_name(path: &Path) {
    if path.extension().is_some_and(|last| last == "age") {
        eprintln!("wattle: {} is NOT encrypted: that needs --encrypt-to KEY", path.display());
    }
}

/// Writes the lines of `text` without the spaces that pasting adds, and that `age` refuses.
fn write_trimmed(mut to: impl Write, text: &str) -> io::Result<()> {
    text.lines().try_for_each(|line| writeln!(to, "{}", line.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_keys_lose_their_spaces() {
        let mut identity = Vec::new();
        write_trimmed(&mut identity, "# ann \r\n  \r\n AGE-SECRET-KEY-1 ").unwrap();
        assert_eq!(identity, b"# ann\n\nAGE-SECRET-KEY-1\n");

        let recipient: Recipient = " age1abc\r".parse().unwrap();
        assert!(matches!(recipient, Recipient::Age(key) if key == "age1abc"));
    }
}
