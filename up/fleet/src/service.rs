//! The part of `muster up` that runs the store and, in a fleet, the tasks around it. The first invitation founds the
//! fleet while everything keeps running.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agent::Failure;
use agent::clock::unix_millis;
use catalog::fleet::{Host, Limits, PORT_DEFAULT, PREFIX, Role, VERSION, Vote};
use catalog::timestamp::format_millis;
use certs::identity::Identity;
use parking_lot::Mutex;
use store_machine::command::{Command as StoreCommand, MemberChange};
use store_server::process::fatal::Exit;
use store_server::replica::handle::{Consistency, Handle};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use transport::Listener;

use crate::address::{self, Given};
use crate::admission::{Refusal, is_name};
use crate::client_port::{self, ClientPort, ConnectionLimit};
use crate::commands;
use crate::config::Config;
use crate::contact;
use crate::control::Control;
use crate::folder::{FORMAT, REFUSED, State};
use crate::grant_port::{GrantPort, GrantServer};
use crate::keys::{self, Stored};
use crate::leader;
use crate::listener;
use crate::local_store::LocalStore;
use crate::message::{Command, Outcome, Problem};
use crate::node::Node;
use crate::orders;
use crate::recovery;
use crate::relay_port::{self, RelayCallers, RelayEnds, RelayPort};
use crate::table::{Table, Version, peer_url};
use crate::token::FLEET_ID_BYTES;
use crate::traffic::Traffic;
use crate::wire;

/// How long a removal is awaited. Handing over a vote takes about five seconds.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// For the reply to a command that is under way at the stop, such as `hosts leave`.
const REPLY_GRACE: Duration = Duration::from_secs(1);

pub struct Fleet {
    service: Arc<Service>,
    /// Requests of the operator.
    requests: TaskTracker,
    addresses: Vec<SocketAddr>,
    relay_port: Option<(RelayPort, RelayCallers)>,
}

/// A host's place in its fleet, for display.
#[derive(Debug)]
pub struct Status {
    pub name: String,
    pub role: Role,
    pub socket: SocketAddr,
    pub hosts: usize,
    pub vote: Vote,
    pub problems: Vec<Failure>,
}

struct Service {
    config: Arc<Config>,
    store: Arc<LocalStore>,
    limit: Arc<ConnectionLimit>,
    relay: Arc<RelayEnds>,
    grants: Arc<dyn GrantServer>,
    node: Arc<OnceLock<Arc<Node>>>,
    /// The name that the registrator uses, once it is known.
    registered: Arc<OnceLock<watch::Receiver<Option<String>>>>,
    founding: tokio::sync::Mutex<()>,
    tasks: Mutex<JoinSet<()>>,
    removed: CancellationToken,
    own_address: watch::Sender<Option<IpAddr>>,
    is_listed: watch::Sender<bool>,
}

impl Fleet {
    /// `state` is the result of `enter`. Outside a fleet, it returns once the store serves.
    pub async fn start(
        mut config: Config,
        state: Option<State>,
        grants: Arc<dyn GrantServer>,
    ) -> Result<Self, Failure> {
        config.limit_history(state.is_some());
        let listen = config.store.listen_client.iter();
        let addresses = listen
            .filter_map(|url| Some((url.bind_ip()?, url.port).into()))
            .collect();
        let (relay, relay_port) = relay_port::ends();
        let (store, node) = (Arc::new(LocalStore::new()), Arc::default());
        let registered = Arc::default();
        config.store.computed = Some(Arc::new(Traffic {
            store: Arc::downgrade(&store),
            node: Arc::downgrade(&node),
            registered: Arc::clone(&registered),
            name: config.name.clone(),
            sampler: config.sampler,
            connections: config.connections,
        }));
        let mut fleet = Self {
            addresses,
            relay_port: Some(relay_port),
            service: Arc::new(Service {
                limit: Arc::new(ConnectionLimit::new(config.store.connections_max)),
                config: Arc::new(config),
                store,
                relay: Arc::new(relay),
                grants,
                node,
                registered,
                founding: tokio::sync::Mutex::default(),
                tasks: Mutex::default(),
                removed: CancellationToken::new(),
                own_address: watch::Sender::default(),
                is_listed: watch::Sender::default(),
            }),
            requests: TaskTracker::new(),
        };
        let service = &fleet.service;
        let started = match state {
            Some(state) => service.resume(state).await,
            None => service
                .store
                .start_alone(&service.config)
                .await
                .map(|bound| fleet.addresses = bound),
        };
        if let Err(problem) = started {
            fleet.stop().await?;
            return Err(problem.into());
        }
        match Control::bind(&service.config.folder) {
            Ok(control) => drop(
                service
                    .tasks
                    .lock()
                    .spawn(Arc::clone(service).serve(control, fleet.requests.clone())),
            ),
            Err(error) => tracing::warn!(%error, "failed to create the socket for `muster invite`"),
        }
        Ok(fleet)
    }

    #[must_use]
    pub fn client_port(&self) -> ClientPort {
        self.service.client_port()
    }

    #[must_use]
    pub fn grant_port(&self) -> GrantPort {
        GrantPort {
            server: Arc::clone(&self.service.grants),
            store: Arc::clone(&self.service.store),
            node: Arc::clone(&self.service.node),
        }
    }

    /// `None` from the second call on.
    pub const fn take_relay_port(&mut self) -> Option<(RelayPort, RelayCallers)> {
        self.relay_port.take()
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.service.removed.is_cancelled()
    }

    /// A fleet that is founded here takes this name for the host.
    pub fn follow_name(&self, registered: watch::Receiver<Option<String>>) {
        self.service.registered.get_or_init(|| registered);
    }

    /// The host's address in its fleet. `None` outside one, and while no interface has that address, as behind NAT.
    #[must_use]
    pub fn own_address(&self) -> watch::Receiver<Option<IpAddr>> {
        self.service.own_address.subscribe()
    }

    /// Becomes true once this host is in the fleet's table of hosts, and then stays true.
    #[must_use]
    pub fn is_listed(&self) -> watch::Receiver<bool> {
        self.service.is_listed.subscribe()
    }

    /// Where this host's clients reach the store. Excludes Unix sockets.
    #[must_use]
    pub fn client_addrs(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// This host's member of the store, if it runs one.
    #[must_use]
    pub fn store(&self) -> Option<Handle> {
        Some(self.service.store.state().running?.handle)
    }

    /// `None` outside a fleet.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let node = self.service.node.get()?;
        let vote = match self.store() {
            Some(_) if leader::leading(node).is_some() => Vote::Leader,
            Some(store) if store.is_learner() || store.counters().proposals_applied.get() == 0 => {
                Vote::Learner
            }
            Some(_) => Vote::Voter,
            None => Vote::None,
        };
        let problem = node.problem.lock().clone();
        let problems = node
            .unreached()
            .into_iter()
            .chain(problem)
            .chain(node.store.state().problem)
            .map(Failure::from)
            .collect();
        let state = node.state();
        Some(Status {
            name: state.name.clone(),
            role: state.role,
            socket: state.socket,
            hosts: state.table.hosts.len(),
            vote,
            problems,
        })
    }

    /// Completes when the host has been removed from its fleet.
    pub fn removed(&self) -> impl Future<Output = ()> + use<> {
        self.service.removed.clone().cancelled_owned()
    }

    /// Whether it has a token that it has not used, and no leader has counted it as a host since its start. If it has
    /// been removed, the token is meant to bring it back.
    #[must_use]
    pub fn has_new_token(&self) -> bool {
        let both = self
            .service
            .node
            .get()
            .zip(self.service.config.token.as_ref());
        both.is_some_and(|(node, token)| {
            let has_order = node.order.borrow().is_some();
            !has_order && node.state().invitation != Some(token.id())
        })
    }

    /// Completes when a host that was in a fleet at its start has replaced its address.
    pub fn moved(&self) -> impl Future<Output = ()> + use<> {
        let token = self.service.node.get().map(|node| node.has_moved.clone());
        token.unwrap_or_default().cancelled_owned()
    }

    /// A leader hands over first. A removed host gives up the fleet's data, and fails with the status of a removed member.
    pub async fn stop(self) -> Result<(), Failure> {
        let service = &self.service;
        self.requests.close();
        let _ = timeout(REPLY_GRACE, self.requests.wait()).await;
        service.store.close().await;
        let mut tasks = std::mem::take(&mut *service.tasks.lock());
        tasks.shutdown().await;
        if !service.removed.is_cancelled() {
            return Ok(());
        }
        let aside = service.config.folder.leave()?;
        Err(Failure::new(format!("this host was removed from its fleet; its keys and data are now in {}", aside.display()))
            .hint("delete that folder; the next start is that of a single host, or joins with a new token")
            .with_status(Exit::Removed as u8))
    }
}

impl Service {
    async fn resume(&self, mut state: State) -> Result<(), Problem> {
        let folder = &self.config.folder;
        if folder.is_in_use() {
            let text = format!(
                "another muster up runs with the data folder {}",
                folder.0.display()
            );
            return Err(Problem::new(text).hint("stop it, or use another --data-dir"));
        }
        let identity = folder.identity()?;
        let given = self
            .config
            .address
            .filter(|given| given.socket() != state.socket);
        let is_elsewhere = address::is_own(state.socket.ip()) == Some(false);
        let listed = match given.is_some() || (is_elsewhere && state.is_own_address) {
            true => contact::listed_address(&identity, &state).await,
            false => None,
        };
        let saved = (given.is_some() || is_elsewhere).then_some(state.socket);
        for socket in saved
            .into_iter()
            .chain(listed.filter(|one| *one != state.socket))
        {
            if let Err(problem) = contact::check_no_original(&identity, &state.name, socket).await {
                // A service manager would start it again until the original restarts, and it would then take its place.
                folder.write(REFUSED, &problem.message)?;
                return Err(problem.hint(folder.clone_hint()));
            }
        }
        let wanted = self.config.address.map(Given::socket);
        let wanted = wanted.filter(|_| given.is_some() || state.is_own_address);
        let (listener, clients) = (
            wire::listen(wanted.unwrap_or(state.socket))?,
            client_port::bind(&self.config.store.listen_client)?,
        );
        if let Some(socket) = wanted {
            (state.socket, state.is_own_address, state.home) = (socket, false, None);
            folder.save(&state)?;
        }
        let node = self.node(identity, state);
        orders::resume(&node).await?;
        self.run(&node, listener, clients);
        Ok(())
    }

    fn node(&self, identity: Identity, state: State) -> Arc<Node> {
        let (config, store) = (Arc::clone(&self.config), Arc::clone(&self.store));
        let node = self.node.get_or_init(|| {
            Arc::new(Node::new(
                config,
                identity,
                store,
                Arc::clone(&self.relay),
                state,
                self.removed.clone(),
                self.own_address.clone(),
            ))
        });
        node.publish_address();
        self.store.tunnel.attach(Arc::<Node>::downgrade(node));
        Arc::clone(node)
    }

    fn client_port(&self) -> ClientPort {
        ClientPort {
            limit: Arc::clone(&self.limit),
            store: Arc::clone(&self.store),
            node: Arc::clone(&self.node),
        }
    }

    fn run(&self, node: &Arc<Node>, listener: Listener, clients: Vec<Listener>) {
        let mut tasks = self.tasks.lock();
        let grants = Arc::clone(&self.grants);
        tasks.spawn(listener::run(Arc::clone(node), listener, grants));
        tasks.spawn(client_port::run(
            Arc::clone(node),
            self.client_port(),
            clients,
        ));
        tasks.spawn(client_port::search_leader(Arc::clone(node)));
        tasks.spawn(publish_hosts(Arc::clone(node)));
        tasks.spawn(contact::run(Arc::clone(node)));
        tasks.spawn(contact::retry_direct_ways(Arc::clone(node)));
        tasks.spawn(node.await_listing(self.is_listed.clone()));
        if node.is_member() {
            tasks.spawn(orders::follow_orders(Arc::clone(node)));
            tasks.spawn(orders::follow_table(Arc::clone(node)));
            tasks.spawn(leader::run(Arc::clone(node)));
        }
    }

    async fn serve(self: Arc<Self>, control: Control, requests: TaskTracker) {
        loop {
            match control.accept().await {
                Ok(stream) => drop(requests.spawn(Arc::clone(&self).reply(stream))),
                Err(_) => sleep(POLL_PAUSE).await,
            }
        }
    }

    async fn reply(self: Arc<Self>, mut stream: UnixStream) {
        if let Ok(command) = wire::receive(&mut stream, wire::OTHER_BYTES_MAX).await {
            let outcome = Box::pin(self.execute(command)).await;
            // The command may have been interrupted.
            let _ = wire::send(&mut stream, &outcome).await;
        }
    }

    async fn execute(&self, command: Command) -> Result<Outcome, Problem> {
        let node = match (&command, self.node.get()) {
            (Command::Invite(invite), _) if invite.replace.is_none() => {
                self.found(invite.address).await?
            }
            (_, Some(node)) => Arc::clone(node),
            (Command::Invitations, None) => return Ok(Outcome::Invitations(Vec::new())),
            (_, None) => {
                return Err(
                    Problem::new("this host is not in a fleet").hint("`muster invite` starts one")
                );
            }
        };
        if let Command::Recover { confirmed } = command {
            return recovery::recover(&node, confirmed).await;
        }
        let is_invite = matches!(command, Command::Invite(_));
        let outcome = match commands::submit(&node, command).await {
            Err(problem) if is_invite && problem.lacks_majority && node.is_member() => {
                return Err(commands::locator(&node)?);
            }
            outcome => outcome?,
        };
        if let Outcome::Removed { name, .. } = &outcome {
            await_removal(&node, name).await?;
        }
        Ok(outcome)
    }

    /// Founds the fleet, unless the host is in one. Until the state is saved, a restart is that of a single host.
    async fn found(&self, given: Option<Given>) -> Result<Arc<Node>, Problem> {
        let _turn = self.founding.lock().await;
        if let Some(node) = self.node.get() {
            let socket = node.state().socket;
            if given.is_some_and(|given| given.socket() != socket) {
                return Err(
                    Problem::new(format!("this host is in a fleet already, at {socket}"))
                        .hint("to change the address, restart `muster up` with --fleet-address"),
                );
            }
            return Ok(Arc::clone(node));
        }
        let socket = given.or(self.config.address).map(Given::socket);
        let socket = socket
            .or_else(|| Some((address::of_this_host()?, PORT_DEFAULT).into()))
            .ok_or_else(|| {
                Problem::new("this host's address is not clear, because it has no default route")
                    .hint("give it with --fleet-address")
            })?;
        let registered = self.registered.get().and_then(|name| name.borrow().clone());
        let name = registered.unwrap_or_else(|| self.config.name.clone());
        if !is_name(&name) {
            let refusal = Refusal::BadName(name);
            return Err(Problem::new(refusal.to_string()).hint(refusal.hint()));
        }
        self.config.sealing_key()?;
        let listener = wire::listen(socket)?;
        let handle = self
            .store
            .state()
            .running
            .ok_or_else(keys::no_majority)?
            .handle;
        let identity = self.config.folder.identity_or_new()?;
        let host = Host {
            version: VERSION,
            id: identity.id.clone(),
            name: name.clone(),
            role: Role::Member,
            address: socket.ip(),
            port: socket.port(),
            certificate: identity.certificate.clone(),
            limits: Limits::default(),
            leaving: false,
            joined_at: format_millis(unix_millis()),
        };
        let peer_urls = vec![peer_url(&host.id)];
        handle
            .propose(StoreCommand::Members(MemberChange::Update {
                id: handle.member_id(),
                peer_urls,
            }))
            .await?;
        // The store may be a backup of another fleet.
        keys::write(&handle, Vec::new(), vec![keys::delete(keys::below(PREFIX))]).await?;
        keys::write(&handle, Vec::new(), vec![keys::put(host.key(), &host)]).await?;
        let stored = Stored::read(&handle, Consistency::Linearizable).await?;
        let state = State {
            format: FORMAT,
            fleet: commands::random_hex::<FLEET_ID_BYTES>()?,
            name,
            role: Role::Member,
            socket,
            is_own_address: given.or(self.config.address).is_none(),
            home: None,
            invitation: None,
            refused_generation: None,
            store_generation: 0,
            table: Table {
                version: Version {
                    generation: 0,
                    revision: stored.revision,
                    is_restored: false,
                },
                hosts: stored.hosts,
            },
        };
        self.config.folder.save(&state)?;
        let node = self.node(identity, state);
        self.run(&node, listener, Vec::new());
        Ok(node)
    }
}

async fn await_removal(node: &Node, name: &str) -> Result<(), Problem> {
    let poll = async {
        while node.state().table.by_name(name).is_some() {
            sleep(POLL_PAUSE).await;
            contact::ping_members(node).await;
        }
    };
    timeout(REMOVAL_TIMEOUT, node.removed.run_until_cancelled(poll)).await.map(drop).map_err(|_| {
        Problem::new(format!("{name} is being removed, but still has its vote"))
            .hint("the removal finishes when the other members have caught up; `muster hosts` shows them")
    })
}

/// Gives the relay the table of hosts at once, so that a host in a fleet never looks like a single one, and then forever.
fn publish_hosts(node: Arc<Node>) -> impl Future<Output = ()> {
    let mut table = node.hosts.subscribe();
    let publish = move || {
        let listed = Arc::clone(&node.hosts.borrow());
        let name = node.state().name.clone();
        node.relay.publish(&listed, &node.identity.id, name);
    };
    publish();
    async move {
        while table.changed().await.is_ok() {
            publish();
        }
    }
}
