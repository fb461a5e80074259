//! The agent with a real ZooKeeper: ephemeral nodes that outlive a restart of the agent and of the server, and no more.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::time::Duration;
use store_client::access::ConnectionArgs;

use catalog::layout::{Kind, Layout};
use end_to_end::wait;
use end_to_end::zookeeper::ZooKeeper;
use registrator::{Args, Config, StopPolicy};
use tokio::runtime::Runtime;
use zookeeper::{Acl, Client, CreateMode, Error, Options};

use crate::fixture::{EXITS_ON_TERM, Fixture, Running};

/// The fixture's nodes on the server.
struct Nodes {
    runtime: Runtime,
    client: Client,
    service: String,
}

/// A node: path, value, session.
type Node = (String, String, i64);

impl Nodes {
    fn new(server: &ZooKeeper, fixture: &Fixture) -> Self {
        let runtime = Runtime::new().unwrap();
        let address = server.address().to_string();
        let options = Options {
            ttl: wait::LONG,
            ..Options::default()
        };
        let client = runtime.block_on(Client::connect(&address, &options));
        Self {
            client: client.unwrap(),
            runtime,
            service: format!("/base/{}", fixture.service),
        }
    }

    fn now(&self) -> Result<Vec<Node>, Error> {
        self.runtime.block_on(async {
            let names = match self.client.list_children(&self.service).await {
                Err(Error::NoNode) => return Ok(Vec::new()),
                other => other?,
            };
            let mut found = Vec::new();
            for name in names {
                let path = format!("{}/{name}", self.service);
                match self.client.get_data(&path).await {
                    Ok((value, stat)) => {
                        let value = String::from_utf8(value).unwrap();
                        found.push((path, value, stat.ephemeral_owner));
                    }
                    Err(Error::NoNode) => {}
                    Err(error) => return Err(error),
                }
            }
            found.sort();
            Ok(found)
        })
    }

    #[track_caller]
    fn wait_for_nodes(&self, what: &str, right: impl Fn(&[Node]) -> bool) -> Vec<Node> {
        wait::until(what, wait::LONG * 2, || match self.now() {
            Ok(found) if right(&found) => Ok(found),
            other => Err(format!("{other:?}")),
        })
    }
}

fn config(fixture: &Fixture, server: &ZooKeeper) -> Config {
    fixture.config_for(&format!("zookeeper://{}/base", server.address()))
}

#[test]
fn nodes_come_and_go_with_containers_and_stay_with_their_server() {
    let fixture = Fixture::new();
    // The sessions must outlast the start of a JVM on a busy machine.
    let mut server = ZooKeeper::start_with("maxSessionTimeout=60000\n");
    let nodes = Nodes::new(&server, &fixture);
    let config = Config {
        ttl_seconds: 60,
        ..config(&fixture, &server)
    };
    let agent = Running::start(config).ready();
    let labels = ["--label=SERVICE_TAGS=a,b", "--label=SERVICE_REGION=us2"];
    let first = fixture.container(&labels, EXITS_ON_TERM);
    let second = fixture.container(&[], EXITS_ON_TERM);
    let found = nodes.wait_for_nodes("two nodes", |found| found.len() == 2);
    let layout = Layout::new(Kind::ZooKeeper, "base");
    let at = first.inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}");
    let at = format!("{}:80", at.trim());
    let (path, value, session) = found.iter().find(|(path, ..)| path.ends_with(&at)).unwrap();
    let read = layout.read(path, value.as_bytes()).unwrap();
    assert_eq!(
        (read.name.as_str(), read.port),
        (fixture.service.as_str(), 80)
    );
    let ending = format!(
        r#""PrivatePort":80,"ContainerID":"{}","Tags":["a","b"],"Attrs":{{"region":"us2"}}}}"#,
        &first.id[..12]
    );
    assert!(value.ends_with(&ending), "{value}");
    assert_ne!(*session, 0, "it is of no session");

    first.docker(&["stop"]);
    nodes.wait_for_nodes("one node", |found| found.len() == 1);
    // A session outlives its server's restart, and changes made meanwhile are written afterwards.
    server.restart();
    first.docker(&["start"]);
    let again = nodes.wait_for_nodes("both nodes", |found| found.len() == 2);
    assert!(again.iter().all(|(.., now)| now == session), "{again:?}");
    second.docker(&["stop"]);
    first.docker(&["stop"]);
    nodes.wait_for_nodes("no node", <[Node]>::is_empty);
    let parent = nodes.runtime.block_on(nodes.client.exists(&nodes.service));
    assert_eq!(parent, Ok(None), "the service without instances stayed");
    agent.stop(StopPolicy::Keep);
}

#[test]
fn a_resync_restores_an_overwritten_node() {
    let fixture = Fixture::new();
    let server = ZooKeeper::start();
    let nodes = Nodes::new(&server, &fixture);
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let config = Config {
        resync: Duration::from_secs(1),
        ..config(&fixture, &server)
    };
    let _agent = Running::start(config).ready();
    let before = nodes.wait_for_nodes("the node", |found| found.len() == 1);
    // The node stays in the agent's session.
    let overwrite = nodes.client.set_data(&before[0].0, b"mine now", None);
    nodes.runtime.block_on(overwrite).unwrap();
    nodes.wait_for_nodes("the agent's value", |found| found == before);
}

#[test]
fn a_restarted_agent_takes_its_nodes_over_and_a_dead_one_loses_them() {
    let fixture = Fixture::new();
    let server = ZooKeeper::start();
    let nodes = Nodes::new(&server, &fixture);
    let agent = Running::start(config(&fixture, &server)).ready();
    let _stays = fixture.container(&[], EXITS_ON_TERM);
    let stopped = fixture.container(&[], EXITS_ON_TERM);
    let before = nodes.wait_for_nodes("two nodes", |found| found.len() == 2);
    agent.kill();
    stopped.docker(&["stop"]);
    let agent = Running::start(config(&fixture, &server)).ready();
    let (_, _, earlier) = before[0];
    let after = nodes.wait_for_nodes("the one that stays under the new session", |found| {
        assert!(!found.is_empty(), "it was missing for a moment");
        found.len() == 1 && found[0].2 != earlier
    });
    assert!(before.iter().any(|(path, ..)| *path == after[0].0));

    // Another client overwrites one node and removes another.
    let path = after[0].0.clone();
    nodes.runtime.block_on(async {
        nodes.client.delete(&path, None).await.unwrap();
    });
    agent.stop(StopPolicy::Keep);
    let agent = Running::start(config(&fixture, &server)).ready();
    nodes.wait_for_nodes("the removed node", |found| found.len() == 1);
    agent.stop(StopPolicy::Revoke);
    nodes.wait_for_nodes("no node after a farewell", <[Node]>::is_empty);

    let agent = Running::start(config(&fixture, &server)).ready();
    nodes.wait_for_nodes("the node again", |found| found.len() == 1);
    agent.kill();
    nodes.wait_for_nodes("no node of a dead agent", <[Node]>::is_empty);
}

#[test]
fn nodes_of_an_agent_with_a_password_are_its_own() {
    let fixture = Fixture::new();
    let server = ZooKeeper::start();
    let nodes = Nodes::new(&server, &fixture);
    let registry = format!("zookeeper://{}/base", server.address());
    let with = |user: &str, node: &str| {
        let args = Args {
            connection: ConnectionArgs {
                user: Some(user.to_owned()),
                ..ConnectionArgs::default()
            },
            node: Some(format!("{}-{node}", fixture.service)),
            ..fixture.args_for(&registry)
        };
        Config::resolve(&args).unwrap()
    };
    let config = with("agent:a:secret", "own");
    assert!(!format!("{config:?}").contains("secret"), "{config:?}");
    let agent = Running::start(config).ready();
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let found = nodes.wait_for_nodes("the node", |found| found.len() == 1);
    // A client without the same credentials can read but not write.
    let changed = nodes
        .runtime
        .block_on(nodes.client.set_data(&found[0].0, b"mine", None));
    assert_eq!(changed, Err(Error::NoAuth));
    let outsider = Running::start(with("stranger:secret", "stranger"));
    wait::until("the unauthorized agent to be refused", wait::LONG, || {
        let status = outsider.status();
        let is_reported = |text: &str| text.contains("ZooKeeper: not authorized");
        let refused =
            is_reported(&status.store.detail) || status.faults.iter().any(|f| is_reported(&f.text));
        if refused {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    });
    outsider.kill();
    agent.stop(StopPolicy::Revoke);
    nodes.wait_for_nodes("no node", <[Node]>::is_empty);
}

#[test]
fn an_agent_that_was_replaced_writes_nothing() {
    let (fixture, server) = (Fixture::new(), ZooKeeper::start());
    let first = Running::start(config(&fixture, &server)).ready();
    // Take the presence node as an agent on another machine does. The first agent would take it back from one in this process.
    let nodes = Nodes::new(&server, &fixture);
    nodes.runtime.block_on(async {
        let names = nodes.client.list_children("/muster/agents").await.unwrap();
        let path = format!("/muster/agents/{}", names[0]);
        let (value, stat) = nodes.client.get_data(&path).await.unwrap();
        let mut identity: serde_json::Value = serde_json::from_slice(&value).unwrap();
        identity["boot"] = "another".into();
        let mut transaction = nodes.client.transaction();
        transaction.delete(&path, stat.version);
        transaction.create(
            &path,
            identity.to_string().as_bytes(),
            Acl::Open,
            CreateMode::Ephemeral,
        );
        transaction.commit().await.unwrap();
    });
    let _container = fixture.container(&[], EXITS_ON_TERM);
    first.shows("that it stands by", |status| !status.store.up);
    assert_eq!(nodes.now(), Ok(Vec::new()));
}
