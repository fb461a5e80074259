//! Keys and directories: `mk mkdir set setdir update updatedir rm rmdir get ls`.
//! Each command is one request to `/v2/keys`.

use clap::Args;
use hyper::Method;
use serde_json::Value;

use super::client::{Client, KeysResponse};
use super::output::Output;
use crate::failure::Failure;

/// Arguments of the write commands.
#[derive(Debug, Args)]
pub(super) struct Write {
    args: Vec<String>,
    /// TTL in seconds; 0 = never expires
    #[arg(long, default_value_t = 0)]
    ttl: u64,
    /// Create an in-order key in the given directory
    #[arg(long)]
    in_order: bool,
    /// Write only if the key has this value
    #[arg(long, default_value = "")]
    swap_with_value: String,
    /// Write only if the key has this modified index
    #[arg(long, default_value_t = 0)]
    swap_with_index: u64,
}

impl Write {
    pub(super) async fn mk(self, client: &Client, output: Output) -> Result<(), Failure> {
        let (key, value) = self.pair()?;
        let mut fields = vec![("value", value)];
        let method = if self.in_order {
            Method::POST
        } else {
            fields.push(("prevExist", "false".to_owned()));
            Method::PUT
        };
        fields.extend(self.ttl_param());
        output.key(&client.keys(method, &key, &fields).await?);
        Ok(())
    }

    pub(super) async fn set(self, client: &Client, output: Output) -> Result<(), Failure> {
        let (key, value) = self.pair()?;
        let mut fields = vec![("value", value)];
        if !self.swap_with_value.is_empty() {
            fields.push(("prevValue", self.swap_with_value.clone()));
        }
        if self.swap_with_index != 0 {
            fields.push(("prevIndex", self.swap_with_index.to_string()));
        }
        fields.extend(self.ttl_param());
        output.key(&client.keys(Method::PUT, &key, &fields).await?);
        Ok(())
    }

    pub(super) async fn update(self, client: &Client, output: Output) -> Result<(), Failure> {
        let (key, value) = self.pair()?;
        let mut fields = vec![("value", value), ("prevExist", "true".to_owned())];
        fields.extend(self.ttl_param());
        output.key(&client.keys(Method::PUT, &key, &fields).await?);
        Ok(())
    }

    /// Writes a directory. `prev_exist` is the `prevExist` condition.
    pub(super) async fn dir(
        self,
        client: &Client,
        output: Output,
        prev_exist: Option<bool>,
    ) -> Result<(), Failure> {
        let key = first_arg(&self.args)?;
        let mut fields = vec![("dir", "true".to_owned())];
        fields.extend(prev_exist.map(|prev_exist| ("prevExist", prev_exist.to_string())));
        fields.extend(self.ttl_param());
        let reply = client.keys(Method::PUT, key, &fields).await?;
        if output != Output::Simple {
            output.key(&reply);
        }
        Ok(())
    }

    fn ttl_param(&self) -> Option<(&'static str, String)> {
        (self.ttl != 0).then(|| ("ttl", self.ttl.to_string()))
    }

    /// Returns the key and value. Reads the value from stdin if it is not an argument.
    fn pair(&self) -> Result<(String, String), Failure> {
        let key = first_arg(&self.args)?.to_owned();
        if let Some(value) = self.args.get(1) {
            return Ok((key, value.clone()));
        }
        let value = agent::input::read_value()
            .map_err(|cause| Failure::error(format!("read the value from stdin: {cause}")))?;
        let value = String::from_utf8(value).unwrap_or_default();
        if value.is_empty() {
            return Err(Failure::error(" value required"));
        }
        Ok((key, value))
    }
}

/// Arguments of `rm` and `rmdir`.
#[derive(Debug, Args)]
pub(super) struct Remove {
    args: Vec<String>,
    /// Allow removing an empty directory
    #[arg(long)]
    dir: bool,
    /// Remove a directory and its contents
    #[arg(short, long)]
    recursive: bool,
    /// Remove only if the key has this value
    #[arg(long, default_value = "")]
    with_value: String,
    /// Remove only if the key has this modified index
    #[arg(long, default_value_t = 0)]
    with_index: u64,
}

impl Remove {
    pub(super) async fn rm(
        self,
        client: &Client,
        output: Output,
        dir: bool,
    ) -> Result<(), Failure> {
        let key = first_arg(&self.args)?;
        let mut fields = Vec::new();
        if dir || self.dir {
            fields.push(("dir", "true".to_owned()));
        }
        if self.recursive {
            fields.push(("recursive", "true".to_owned()));
        }
        if !self.with_value.is_empty() {
            fields.push(("prevValue", self.with_value.clone()));
        }
        if self.with_index != 0 {
            fields.push(("prevIndex", self.with_index.to_string()));
        }
        let reply = client.keys(Method::DELETE, key, &fields).await?;
        if output != Output::Simple || !is_dir(&reply) {
            output.key(&reply);
        }
        Ok(())
    }
}

/// Arguments of `get` and `ls`.
#[derive(Debug, Args)]
pub(super) struct Read {
    args: Vec<String>,
    /// Sort by key
    #[arg(long)]
    sort: bool,
    /// Include the contents of subdirectories
    #[arg(short, long)]
    recursive: bool,
    /// Append a slash to directories
    #[arg(short)]
    p: bool,
    /// Use a quorum read, which sees all earlier writes
    #[arg(short, long)]
    quorum: bool,
}

impl Read {
    async fn fetch(&self, client: &Client, key: &str) -> Result<KeysResponse, Failure> {
        let fields = [
            ("quorum", self.quorum),
            ("recursive", self.recursive),
            ("sorted", self.sort),
        ];
        let fields = fields.map(|(name, enabled)| (name, enabled.to_string()));
        client.keys(Method::GET, key, &fields).await
    }

    pub(super) async fn get(self, client: &Client, output: Output) -> Result<(), Failure> {
        let key = first_arg(&self.args)?;
        let reply = self.fetch(client, key).await?;
        if is_dir(&reply) {
            let key = reply.value["node"]["key"].as_str().unwrap_or_default();
            eprintln!("{key}: is a directory");
            return Err(Failure::already_reported());
        }
        output.key(&reply);
        Ok(())
    }

    pub(super) async fn ls(self, client: &Client, output: Output) -> Result<(), Failure> {
        let key = self.args.first().map_or("/", String::as_str);
        let reply = self.fetch(client, key).await?;
        if output != Output::Simple {
            output.key(&reply);
            return Ok(());
        }
        let node = &reply.value["node"];
        if !is_dir(&reply) {
            println!("{}", node["key"].as_str().unwrap_or_default());
        }
        self.list(node);
        Ok(())
    }

    fn list(&self, node: &Value) {
        for node in node["nodes"].as_array().into_iter().flatten() {
            let slash = if self.p && node["dir"] == true {
                "/"
            } else {
                ""
            };
            println!("{}{slash}", node["key"].as_str().unwrap_or_default());
            self.list(node);
        }
    }
}

fn is_dir(reply: &KeysResponse) -> bool {
    reply.value["node"]["dir"] == true
}

fn first_arg(args: &[String]) -> Result<&str, Failure> {
    let first = args.first().map(String::as_str);
    first.ok_or_else(|| Failure::error(" key required"))
}
