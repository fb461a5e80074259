//! `publish` and `subscribe`. A subscriber reads the value once, watches it from the next revision, and can run a
//! command for each change.

use bytes::Bytes;
use clap::Args;
use store_client::link::Retry;
use store_client::mirror::{Change, ChangeKind, Event, Follow, KeyRange};
use store_client::ops;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::format::Printer;
use store_ctl::process::{as_json, print_line};

use super::hooks::Hooks;

/// `publish KEY [VALUE]`
#[derive(Debug, Args)]
pub struct Publish {
    // The id `key` is taken by the global `--key` flag.
    #[arg(id = "topic", value_name = "KEY")]
    key: String,
    value: Option<std::ffi::OsString>,
    /// Publish only if the key was last changed at this revision; 0 means that it must not exist
    #[arg(long, value_name = "REVISION")]
    after: Option<i64>,
}

/// `subscribe KEY [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Subscribe {
    #[arg(id = "topic", value_name = "KEY")]
    key: String,
    /// Subscribe to all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Command to run for the current value and each change, with the value on stdin
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

impl Publish {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        let value = value(self.value)?;
        let link = connect::link(globals).await?;
        let conditions: Vec<ops::Comparison> = self
            .after
            .map(|revision| ops::modified_at(&self.key, revision))
            .into_iter()
            .collect();
        // An unconditional put is safe to retry.
        let retry = if conditions.is_empty() {
            Retry::Short
        } else {
            Retry::Once
        };
        let put = [ops::put(&self.key, value, 0)];
        let request = ops::txn(conditions, put, [ops::get_key(&self.key)]);
        let response = link.txn(retry, request).await?;
        if !response.succeeded {
            let at = ops::key_of(&response, 0).map_or(0, |kv| kv.mod_revision);
            let line = format!("{} was last changed at revision {at}", self.key);
            return Err(Failure::error(line)
                .hint("check the current value, then pass that revision to --after"));
        }
        let revision = ops::revision_of(&response);
        if json {
            print_line(serde_json::json!({"key": self.key, "revision": revision}))
        } else {
            print_line(revision)
        }
    }
}

/// Returns the given value, or reads it from stdin.
pub(super) fn value(arg: Option<std::ffi::OsString>) -> Result<Bytes, Failure> {
    match arg {
        Some(value) => Ok(value.into_encoded_bytes().into()),
        None => {
            let read = agent::input::read_value();
            Ok(read
                .map_err(|cause| Failure::io(format!("read stdin: {cause}")))?
                .into())
        }
    }
}

impl Subscribe {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        let range = if self.prefix {
            KeyRange::prefix(self.key.as_bytes())
        } else {
            KeyRange::key(self.key.as_bytes())
        };
        let link = connect::link(globals).await?;
        let mut follow = Follow::new(&link, range);
        let hooks = Hooks::default();
        let followed = async {
            loop {
                let (Event::Listed {
                    changes, snapshot, ..
                }
                | Event::Advanced { changes, snapshot }) = follow.next().await?;
                for change in &changes {
                    self.emit(&hooks, change, snapshot.revision(), json).await?;
                }
            }
        };
        hooks.until_interrupted(followed).await
    }

    async fn emit(
        &self,
        hooks: &Hooks,
        change: &Change,
        seen: i64,
        json: bool,
    ) -> Result<(), Failure> {
        let key = String::from_utf8_lossy(&change.key);
        let label = match change.kind() {
            ChangeKind::Deleted => "DELETE",
            _ => "PUT",
        };
        let value = change.after.as_ref().map(|entry| entry.value.clone());
        let revision = change
            .after
            .as_ref()
            .map_or(seen, |entry| entry.mod_revision);
        let text = value.as_deref().map(String::from_utf8_lossy);
        if json {
            print_line(serde_json::json!({
                "event": label, "key": key, "value": text, "revision": revision,
            }))?;
        } else {
            match &text {
                Some(text) => print_line(format_args!("{label}\n{key}\n{text}"))?,
                None => print_line(format_args!("{label}\n{key}"))?,
            }
        }
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_EVENT", label.to_owned()),
                ("MUSTER_KEY", key.into_owned()),
                ("MUSTER_REVISION", revision.to_string()),
            ],
            input: Some(value.unwrap_or_default()),
            ..Job::default()
        };
        hooks.run(job).await;
        Ok(())
    }
}
