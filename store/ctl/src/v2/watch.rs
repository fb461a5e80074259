//! The v2 commands `watch` and `exec-watch`.
//! Both long-poll, resuming after the index of the last change.

use clap::Args;
use serde_json::Value;

use super::client::{Client, KeysResponse};
use super::output::Output;
use crate::failure::Failure;

/// Arguments of `watch` and `exec-watch`.
#[derive(Debug, Args)]
pub(super) struct Watch {
    /// Key, and for exec-watch the command
    #[arg(trailing_var_arg = true)]
    args: Vec<String>,
    /// Keep watching after the first change
    #[arg(short, long)]
    forever: bool,
    /// Start after this index
    #[arg(long, default_value_t = 0)]
    after_index: u64,
    /// Also watch all keys under the key
    #[arg(short, long)]
    recursive: bool,
}

impl Watch {
    /// Waits for the next change after index `after` (0 means from now). Skips directory changes.
    async fn next(
        &self,
        client: &Client,
        key: &str,
        after: &mut u64,
    ) -> Result<KeysResponse, Failure> {
        loop {
            let mut fields = vec![
                ("wait", "true".to_owned()),
                ("recursive", self.recursive.to_string()),
            ];
            if *after != 0 {
                fields.push(("waitIndex", (*after + 1).to_string()));
            }
            let reply = client.wait(key, &fields).await?;
            let node = &reply.value["node"];
            *after = node["modifiedIndex"].as_u64().unwrap_or_default();
            if node["dir"] != true {
                return Ok(reply);
            }
            let key = node["key"].as_str().unwrap_or_default();
            eprintln!("Ignored dir {key} change");
        }
    }

    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), Failure> {
        let key = self.args.first();
        let key = key.ok_or_else(|| Failure::error(" key required"))?;
        let mut after = self.after_index;
        loop {
            let reply = self.next(client, key, &mut after).await?;
            if self.recursive {
                let part = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let (action, key) = (
                    part(&reply.value["action"]),
                    part(&reply.value["node"]["key"]),
                );
                println!("[{action}] {key}");
            }
            output.key(&reply);
            if !self.forever || agent::output::has_stdout_failed() {
                return Ok(());
            }
        }
    }

    pub(super) async fn exec(mut self, client: &Client) -> Result<(), Failure> {
        // A `--` after the key only separates the command.
        if self.args.get(1).is_some_and(|arg| arg == "--") {
            self.args.remove(1);
        }
        let [key, program, arguments @ ..] = self.args.as_slice() else {
            return Err(Failure::error(" key and command to exec required"));
        };
        let mut after = self.after_index;
        loop {
            let reply = self.next(client, key, &mut after).await?;
            let (node, text) = (&reply.value["node"], |value: &Value| {
                value.as_str().unwrap_or_default().to_owned()
            });
            let status = tokio::process::Command::new(program)
                .args(arguments)
                .env("ETCD_WATCH_ACTION", text(&reply.value["action"]))
                .env("ETCD_WATCH_KEY", text(&node["key"]))
                .env("ETCD_WATCH_VALUE", text(&node["value"]))
                .env(
                    "ETCD_WATCH_MODIFIED_INDEX",
                    node["modifiedIndex"].to_string(),
                )
                .status()
                .await;
            // A non-zero exit status does not end the watch.
            if let Err(cause) = status {
                return Err(Failure::error(format!("exec {program:?}: {cause}")));
            }
        }
    }
}
