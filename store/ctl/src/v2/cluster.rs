//! Members: `member list|add|remove|update` and `cluster-health`.
//! They use `/v2/members` and the `/health` route of each member.

use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};
use store_utl::Exit;

use super::client::Client;
use super::plain_error;
use crate::failure::Failure;

/// Member subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Member {
    /// List all members
    List,
    /// Add a member: NAME URL
    Add { args: Vec<String> },
    /// Remove a member: ID
    Remove { args: Vec<String> },
    /// Update a member's peer URLs: ID URL
    Update { args: Vec<String> },
}

impl Member {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        match self {
            Self::List => list(client).await,
            Self::Add { args } => {
                let [name, url] = args.as_slice() else {
                    return Err(plain_error("Provide a name and a single member peerURL"));
                };
                add(client, name, url).await
            }
            Self::Remove { args } => {
                let [id] = args.as_slice() else {
                    return Err(plain_error("Provide a single member ID"));
                };
                let all = members(client).await?;
                if let Some(named) = all.iter().find(|member| text_field(member, "name") == id) {
                    eprintln!(
                        "Found a member named {id}; if this is correct, please use its ID, eg:\n\tetcdctl member remove {}",
                        text_field(named, "id")
                    );
                }
                if !all.iter().any(|member| text_field(member, "id") == id) {
                    return Err(plain_error(format_args!(
                        "Couldn't find a member in the cluster with an ID of {id}."
                    )));
                }
                change_member(client, Method::DELETE, id, "").await?;
                println!("Removed member {id} from cluster");
                Ok(())
            }
            Self::Update { args } => {
                let [id, urls] = args.as_slice() else {
                    return Err(plain_error(
                        "Provide an ID and a list of comma separated peerURL (0xabcd http://example.com,http://example1.com)",
                    ));
                };
                let urls: Vec<_> = urls.split(',').collect();
                let body = json!({ "peerURLs": urls }).to_string();
                change_member(client, Method::PUT, id, &body).await?;
                println!("Updated member with ID {id} in cluster");
                Ok(())
            }
        }
    }
}

async fn change_member(
    client: &Client,
    method: Method,
    id: &str,
    body: &str,
) -> Result<(), Failure> {
    let (status, text) = client
        .send_raw(method, &format!("/v2/members/{id}"), body)
        .await?;
    parse_response(status, &text).map(|_| ())
}

/// Returns the body of a successful response, or prints the store's error.
fn parse_response(status: u16, text: &str) -> Result<Value, Failure> {
    let value: Value = serde_json::from_str(text).unwrap_or_default();
    if (200..300).contains(&status) {
        Ok(value)
    } else {
        Err(plain_error(
            value["message"].as_str().unwrap_or(text.trim()),
        ))
    }
}

async fn members(client: &Client) -> Result<Vec<Value>, Failure> {
    let (status, text) = client.send_raw(Method::GET, "/v2/members", "").await?;
    let list = parse_response(status, &text)?;
    Ok(list["members"].as_array().cloned().unwrap_or_default())
}

fn list_field(member: &Value, name: &str) -> String {
    let urls = member[name].as_array().into_iter().flatten();
    urls.filter_map(Value::as_str).collect::<Vec<_>>().join(",")
}

fn text_field<'v>(member: &'v Value, name: &str) -> &'v str {
    member[name].as_str().unwrap_or_default()
}

async fn list(client: &Client) -> Result<(), Failure> {
    let all = members(client).await?;
    let leader = client.send_raw(Method::GET, "/v2/members/leader", "").await;
    let leader = leader.and_then(|(status, text)| parse_response(status, &text));
    let leader = leader.map(|leader| text_field(&leader, "id").to_owned());
    let leader = leader.unwrap_or_default();
    for member in &all {
        let (id, name, peers) = (
            text_field(member, "id"),
            text_field(member, "name"),
            list_field(member, "peerURLs"),
        );
        if name.is_empty() {
            println!("{id}[unstarted]: peerURLs={peers}");
        } else {
            let (clients, leads) = (list_field(member, "clientURLs"), id == leader);
            println!("{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={leads}");
        }
    }
    Ok(())
}

async fn add(client: &Client, name: &str, url: &str) -> Result<(), Failure> {
    let body = json!({ "peerURLs": [url] }).to_string();
    let (status, text) = client.send_raw(Method::POST, "/v2/members", &body).await?;
    let added = parse_response(status, &text)?;
    let id = text_field(&added, "id");
    println!("Added member named {name} with ID {id} to cluster\n");
    let mut cluster = Vec::new();
    for member in members(client).await? {
        let name = if text_field(&member, "id") == id {
            name
        } else {
            text_field(&member, "name")
        };
        let urls = list_field(&member, "peerURLs");
        cluster.extend(urls.split(',').map(|url| format!("{name}={url}")));
    }
    println!(
        "ETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        cluster.join(",")
    );
    Ok(())
}

/// `cluster-health`
#[derive(Debug, Args)]
pub(super) struct Health {
    /// Repeat the check every 10 seconds until interrupted
    #[arg(short, long)]
    forever: bool,
}

const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Health {
    /// Queries each member directly.
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let listed = members(client).await.map_err(|failure| {
            println!("cluster may be unhealthy: failed to list members");
            failure.with_exit(Exit::BadFeature)
        });
        let all = listed?;
        loop {
            let mut healthy = 0;
            for member in &all {
                healthy += usize::from(check_member(client, member).await);
            }
            let state = match healthy {
                healthy if healthy == all.len() => "healthy",
                0 => "unavailable",
                _ => "degraded",
            };
            println!("cluster is {state}");
            match (self.forever, healthy == all.len()) {
                (true, _) => println!("\nnext check after 10 second...\n"),
                (false, true) => return Ok(()),
                // etcdctl's exit status. The result has already been printed.
                (false, false) => {
                    return Err(Failure::already_reported().with_exit(Exit::Interrupted));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Reports a member's health from the first of its URLs that responds.
async fn check_member(client: &Client, member: &Value) -> bool {
    let id = text_field(member, "id");
    let urls = list_field(member, "clientURLs");
    if urls.is_empty() {
        println!("member {id} is unreachable: no available published client urls");
        return false;
    }
    for url in urls.split(',') {
        match client.is_healthy(url).await {
            Ok(true) => {
                println!("member {id} is healthy: got healthy result from {url}");
                return true;
            }
            Ok(false) => {
                println!("member {id} is unhealthy: got unhealthy result from {url}");
                return false;
            }
            Err(reason) => {
                println!("failed to check the health of member {id} on {url}: {reason}");
            }
        }
    }
    let urls = urls.replace(',', " ");
    println!("member {id} is unreachable: [{urls}] are all unreachable");
    false
}
