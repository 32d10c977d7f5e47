//! `wattle store kv`.

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::KeyValueRequest;
use wattle_contracts::quantity;
use wattle_node_api::{
    Base64Bytes, DataLine, KEY_VALUE_QUESTION, KeyValueAction, KeyValueQuery, OfficeCopy,
};

use crate::data_access::{StoreArgs, read_input};
use crate::output::{print, print_json, print_outcome, shown};
use crate::store::moment::MomentArg;
use crate::store::office_copy::marked;

#[derive(Subcommand)]
pub(super) enum KvVerb {
    /// Print the value of a key; exit with status 1 if there is none.
    Get {
        #[command(flatten)]
        at: KvKey,
        #[command(flatten)]
        past: MomentArg,
    },
    /// Set the value of a key.
    Put(KvPut),
    /// List the keys of a bucket.
    Ls {
        #[command(flatten)]
        verb: KvLs,
        #[command(flatten)]
        past: MomentArg,
    },
    /// Delete a key; exit with status 1 if there is none.
    Rm(KvKey),
}

#[derive(Args)]
pub(super) struct KvBucket {
    /// The provider of the store.
    #[arg(value_name = "APP/PROVIDER")]
    provider: ComponentId,
    /// The bucket, as components name it.
    #[arg(long, value_name = "NAME", default_value = "default")]
    bucket: String,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Args)]
pub(super) struct KvKey {
    #[command(flatten)]
    bucket: KvBucket,
    /// The key.
    key: String,
}

#[derive(Args)]
pub(super) struct KvPut {
    #[command(flatten)]
    at: KvKey,
    /// The value. Default: the bytes of standard input.
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Read the value from this file.
    #[arg(long, short, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Let the key expire after this time, such as 90s or 12h. Default: never.
    #[arg(long, value_name = "DURATION", value_parser = quantity::duration)]
    ttl: Option<Duration>,
}

#[derive(Args)]
pub(super) struct KvLs {
    #[command(flatten)]
    bucket: KvBucket,
    /// List only the keys that begin with this.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Stop after this many keys.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

impl KvVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Get { mut at, past } => {
                at.bucket.store.moment = past.moment;
                at.get().await
            }
            Self::Put(KvPut { at, value, file, ttl }) => {
                let value = match value {
                    Some(value) => value.into_vec(),
                    None => {
                        read_input(&file.unwrap_or_else(|| "-".into()), KeyValueRequest::MAX_VALUE)?
                    }
                };
                let (key, value) = (at.key.clone(), Base64Bytes(value));
                let action = match ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
                {
                    Some(millis) => KeyValueAction::PutExpiring(key, value, millis),
                    None => KeyValueAction::Put(key, value),
                };
                at.change(action, "set").await
            }
            Self::Ls { mut verb, past } => {
                verb.bucket.store.moment = past.moment;
                verb.run().await
            }
            Self::Rm(at) => at.change(KeyValueAction::Rm(at.key.clone()), "deleted").await,
        }
    }
}

impl KvBucket {
    async fn ask(
        &self,
        action: KeyValueAction,
        on_line: &mut dyn FnMut(DataLine) -> Result<bool>,
    ) -> Result<Option<OfficeCopy>> {
        let query = KeyValueQuery { bucket: self.bucket.clone(), action };
        let store = StoreArgs { is_write: query.action.is_write(), ..self.store.clone() };
        store.ask(&self.provider, (KEY_VALUE_QUESTION, &query), on_line).await
    }
}

impl KvKey {
    /// Executes `action`, and returns the value in the response, with any copy that it is from.
    async fn ask(&self, action: KeyValueAction) -> Result<(Vec<u8>, Option<OfficeCopy>)> {
        let (KvBucket { provider, bucket, .. }, mut found) = (&self.bucket, Vec::new());
        let mut on_line = |line| {
            match line {
                DataLine::Value(value) => found = value.0,
                DataLine::NoSuchKey => {
                    bail!("the bucket `{bucket}` of `{provider}` has no key `{}`", self.key)
                }
                _ => {}
            }
            Ok(true)
        };
        let copy = self.bucket.ask(action, &mut on_line).await?;
        Ok((found, copy))
    }

    /// A pipe or a file gets the exact bytes.
    async fn get(&self) -> Result<()> {
        let (value, copy) = self.ask(KeyValueAction::Get(self.key.clone())).await?;
        let text = str::from_utf8(&value).ok();
        if self.bucket.store.node.json {
            let outcome =
                json!({ "key": self.key, "text": text, "base64": Base64Bytes(value.clone()) });
            return print_json(&marked(outcome, copy.as_ref()));
        }
        if !io::stdout().is_terminal() {
            return write(&value).map(drop);
        }
        let text = text.map_or_else(|| value.escape_ascii().to_string(), str::to_owned);
        print(&format!("{}\n", text.strip_suffix('\n').unwrap_or(&text)))
    }

    async fn change(&self, action: KeyValueAction, done: &str) -> Result<()> {
        self.ask(action).await?;
        let (key, KvBucket { bucket, store, .. }) = (&self.key, &self.bucket);
        let outcome = json!({ "bucket": bucket, "key": key });
        print_outcome(store.node.json, &outcome, &format!("{done} {}\n", shown(key)))
    }
}

impl KvLs {
    /// Prints each page as it arrives, with one key on each line.
    async fn run(self) -> Result<()> {
        let (is_json, mut all) = (self.bucket.store.node.json, Vec::new());
        let mut left =
            self.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let mut is_complete = true;
        let mut on_line = |line| match line {
            DataLine::Keys(mut keys) => {
                is_complete = keys.len() <= left;
                keys.truncate(left);
                left -= keys.len();
                if is_json {
                    all.extend(keys);
                    return Ok(is_complete);
                }
                let lines: String = keys.iter().map(|key| shown(key) + "\n").collect();
                Ok(write(lines.as_bytes())? && is_complete)
            }
            DataLine::OtherBuckets(names) if !names.is_empty() => {
                let (bucket, names) = (shown(&self.bucket.bucket), shown(&names.join(", ")));
                eprintln!(
                    "wattle: note: the bucket `{bucket}` is empty; --bucket selects another, such as: {names}"
                );
                Ok(true)
            }
            _ => Ok(true),
        };
        let copy = self.bucket.ask(KeyValueAction::Ls(self.prefix.clone()), &mut on_line).await?;
        if is_json {
            let outcome = json!({ "keys": all, "complete": is_complete });
            return print_json(&marked(outcome, copy.as_ref()));
        }
        if !is_complete {
            eprintln!("wattle: note: there are more keys than --limit");
        }
        Ok(())
    }
}

/// Writes bytes to standard output. Returns false if its reader has gone (`| head`).
fn write(bytes: &[u8]) -> Result<bool> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        written => Ok(written.map(|()| true)?),
    }
}
