//! The relay's process: it takes over from an earlier one, follows its table, and ends with its last connection once another
//! has taken its place. It needs nothing from muster but the connections to the fleet's port.

use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use agent::Failure;
use catalog::fleet::{CERTIFICATE_FILE, KEY_FILE};
use catalog::relay::{Address, Hosts, SYNC, State};
use certs::identity::Identity;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::budget::Budget;
use crate::commands::{ControlSocket, Queue};
use crate::control::{self, COPY, STOP, TAKE_OVER, WAIT};
use crate::instances::Instances;
use crate::limits::{COMMAND_TIMEOUT, DIAL_TIMEOUT, OFFER_TIMEOUT, ORPHAN_TIMEOUT, STOP_TIMEOUT};
use crate::listeners::Listeners;
use crate::receiver::Receiver;
use crate::sender::Sender;
use crate::stand_ins::StandIns;
use crate::table::{Folder, Table, on_disk};
use crate::wire::{Stage, ticker};

const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The arguments of the relay's process.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The data folder of `muster up`
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: PathBuf,
    /// Tells this relay from one that it replaces
    #[arg(long, value_name = "NAME", default_value = "")]
    pub build: String,
    /// The host is in no fleet, so it has no key
    #[arg(long)]
    pub alone: bool,
}

struct Relay {
    folder: Arc<Folder>,
    build: String,
    /// The id of this host's key, with which `build` ends in a fleet.
    id: String,
    table: Table,
    hosts: watch::Sender<Hosts>,
    instances: Rc<Instances>,
    receiver: Rc<Receiver>,
    sender: Rc<Sender>,
    listeners: Listeners,
    stand_ins: StandIns,
    /// `None` before the start and after it has retired.
    control: Option<ControlSocket>,
    last_sync: Instant,
    retired: Option<Instant>,
    stopped: Option<Instant>,
}

/// Runs the relay until it is stopped or replaced. It returns at once if the running relay has to stay.
pub fn run(args: &Args) -> Result<(), Failure> {
    // The name and the sizes are only conveniences. The sockets' folders decide who may connect.
    let _ = rustix::thread::set_name(c"muster-relay");
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    rustix::process::umask(rustix::fs::Mode::empty());
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let relay = Relay::new(args, usize::try_from(files_max).unwrap_or(usize::MAX))?;
        LocalSet::new().block_on(&runtime, relay.run())
    };
    run().map_err(|error| {
        let folder = args.data_dir.display();
        Failure::new(format!("run the relay for {folder}: {error}"))
    })
}

impl Relay {
    fn new(args: &Args, files_max: usize) -> io::Result<Self> {
        let read = |name| fs::read_to_string(args.data_dir.join(name));
        let (certificate, key) = match args.alone {
            true => Identity::generate().map_err(io::Error::other)?,
            false => (read(CERTIFICATE_FILE)?, read(KEY_FILE)?),
        };
        let identity = Rc::new(Identity::new(&certificate, &key)?);
        let id = identity.id.clone();
        let (budget, hosts) = (Budget::new(files_max), watch::Sender::default());
        let instances = Rc::new(Instances::new(Rc::clone(&budget)));
        let sender = Rc::new(Sender::new(
            Rc::clone(&identity),
            Rc::clone(&instances),
            Rc::clone(&budget),
            hosts.subscribe(),
        ));
        let receiver = Receiver::new(
            identity,
            Rc::clone(&instances),
            budget,
            hosts.subscribe(),
            sender.service_sockets.table.subscribe(),
        );
        Ok(Self {
            folder: Arc::new(Folder::open(&args.data_dir)?),
            build: args.build.clone(),
            id,
            table: Table::default(),
            hosts,
            stand_ins: StandIns::new(Rc::clone(&instances), Rc::clone(&sender.budget)),
            instances,
            receiver: Rc::new(receiver),
            listeners: Listeners::new(Rc::clone(&sender)),
            sender,
            control: None,
            last_sync: Instant::now(),
            retired: None,
            stopped: None,
        })
    }

    async fn run(mut self) -> io::Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let (queue, mut commands) = mpsc::unbounded_channel();
        self.read_table().await?;
        let has_earlier = UnixStream::connect(self.folder.control_socket())
            .await
            .is_ok();
        if has_earlier {
            if !self.reaches_same_hosts().await {
                return Ok(());
            }
            self.read_table().await?;
        }
        self.start(has_earlier, queue)?;
        let mut ticker = ticker();
        loop {
            tokio::select! {
                // All arms are safe to cancel.
                Some((command, stream)) = commands.recv() => self.execute(command, stream).await,
                _ = terminate.recv() => self.stop(),
                _ = ticker.tick() => if self.has_ended().await {
                    return Ok(());
                },
            }
        }
    }

    /// Dials the hosts that the table's listeners and groups lead to. Returns false if one takes no new peer connection but still
    /// answers the running relay, as while its muster is stopped or slow.
    async fn reaches_same_hosts(&self) -> bool {
        let listeners = self.table.listeners().flat_map(|one| &one.listeners);
        let groups = self.table.listeners().flat_map(|one| one.groups.values());
        let targets = listeners.filter_map(|one| one.target());
        let targets = Vec::from_iter(targets.chain(groups.flatten()));
        self.sender.follow(targets.into_iter());
        let peers = self.sender.peers();
        let settle = async {
            while !peers.iter().all(|(_, one)| one.is_settled()) {
                sleep(POLL_PAUSE).await;
            }
        };
        // The next steps look at the result.
        let _ = timeout(DIAL_TIMEOUT, settle).await;
        match timeout(DIAL_TIMEOUT, control::sync(&self.folder)).await {
            // The host has joined with a new key, and the other hosts refuse the earlier one.
            Ok(Ok(earlier)) if !earlier.build.ends_with(&self.id) => true,
            Ok(Ok(earlier)) => peers.iter().all(|(name, peer)| {
                peer.has_live_connection() || earlier.unreached.contains_key(name)
            }),
            // It was stopped meanwhile. A muster that still wants a relay starts another.
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => false,
            _ => true,
        }
    }

    /// Takes the place of the running relay, or else starts alone. It does not wait in between, because a listener refuses
    /// connections if it runs before the relay follows its host.
    fn start(&mut self, has_earlier: bool, queue: Queue) -> io::Result<()> {
        let path = self.folder.control_socket();
        let mut inherited = None;
        if has_earlier {
            match control::take_over(&self.folder) {
                Ok((listeners, control)) => {
                    for (listener, socket) in listeners {
                        self.listeners.add(listener, Some(socket));
                    }
                    inherited = Some(UnixListener::from_std(control.into())?);
                }
                Err(error) => tracing::warn!(%error, "the running relay did not hand over"),
            }
        }
        // Without them, the table's addresses are opened again.
        let _ = self.adopt_held(inherited.is_none());
        let control = inherited.map(Ok).unwrap_or_else(|| {
            // Left by a killed relay, if it exists. Any other failure recurs in the next step.
            let _ = fs::remove_file(&path);
            UnixListener::bind(&path)
        });
        let (control, inode) = (control?, fs::metadata(&path)?.ino());
        let receiver = Rc::clone(&self.receiver);
        self.control = Some(ControlSocket::serve(control, inode, receiver, queue));
        self.listeners.set(self.table.listeners());
        Ok(())
    }

    /// Takes the listeners of a killed relay, which the supervisor has kept open and sends to the standard input. They
    /// are read even if they are not needed, or they would stay open.
    fn adopt_held(&mut self, is_needed: bool) -> io::Result<()> {
        let input = io::stdin().as_fd().try_clone_to_owned()?;
        for (listener, socket) in control::receive_input(input.into())? {
            // The relay may have shut it down since it was copied.
            let mut ends = [PollFd::new(&socket, PollFlags::RDHUP)];
            if is_needed && poll(&mut ends, Some(&Timespec::default()))? == 0 {
                self.listeners.add(listener, Some(socket));
            }
        }
        Ok(())
    }

    async fn read_table(&mut self) -> io::Result<()> {
        let mut table = std::mem::take(&mut self.table);
        let read = on_disk(&self.folder, move |folder| (table.read(folder), table));
        let changes;
        (changes, self.table) = read.await?;
        let [hosts, instances, listeners, services] = changes?;
        if hosts {
            let found = self.table.hosts.values().next();
            self.hosts.send_replace(found.cloned().unwrap_or_default());
        }
        if services {
            let found = self.table.services.values().next();
            self.sender
                .service_sockets
                .table
                .send_replace(found.cloned().unwrap_or_default());
            self.sender.service_sockets.failures.take();
        }
        if instances {
            self.instances.set(self.table.instances.values().flatten());
        }
        self.stand_ins.set(self.table.stand_ins.values().flatten());
        match &self.control {
            Some(_) if listeners => self.listeners.set(self.table.listeners()),
            Some(_) if hosts => self.listeners.follow(),
            _ if hosts => self.sender.cut_removed(),
            _ => {}
        }
        Ok(())
    }

    async fn execute(&mut self, command: u8, mut stream: UnixStream) {
        match command {
            SYNC => {
                self.last_sync = Instant::now();
                // The next tick tries again.
                let _ = self.read_table().await;
                self.listeners.retry();
                self.sender.service_sockets.write_counts(&self.folder).await;
                let json = serde_json::to_vec(&self.state()).unwrap_or_default();
                spawn_local(timeout(COMMAND_TIMEOUT, async move {
                    stream.write_all(&json).await
                }));
            }
            TAKE_OVER => self.hand_over(stream),
            COPY => {
                let mut open = Vec::from_iter(self.listeners.open());
                open.sort_by_key(|(one, _)| matches!(one.address, Address::Unix(_)));
                let all = open.iter().map(|(one, socket)| (one, socket.as_fd()));
                // The supervisor asks again.
                let _ = stream
                    .into_std()
                    .and_then(|stream| control::send_listeners(stream, all, None));
            }
            STOP => self.stop(),
            WAIT => drop(spawn_local(async move { stream.read_u8().await })),
            _ => {}
        }
    }

    fn state(&self) -> State {
        let peers = self.sender.peers().into_iter();
        let wanted = peers.filter(|(_, peer)| !peer.is_closed());
        State {
            pid: std::process::id().cast_signed(),
            build: self.build.clone(),
            sockets: self.listeners.stamp(),
            unbound: self.listeners.unbound(),
            stand_ins: self.stand_ins.states(),
            unreached: wanted
                .filter_map(|(name, peer)| Some((name, peer.problem()?)))
                .collect(),
        }
    }

    fn hand_over(&mut self, stream: UnixStream) {
        let Some(control) = &self.control else {
            return;
        };
        let open = Vec::from_iter(self.listeners.open());
        let listeners = open.iter().map(|(one, socket)| (one, socket.as_fd()));
        match control::hand_over(stream, listeners, control.as_fd()) {
            Ok(()) => self.retire(Stage::Replaced),
            Err(error) => tracing::warn!(%error, "the new relay did not take over"),
        }
    }

    /// Takes no further connections. Other hosts open their next streams on new peer connections.
    fn retire(&mut self, stage: Stage) {
        self.control = None;
        self.listeners.abandon();
        self.sender.service_sockets.failures.take();
        self.receiver.stage.update(|last| last.max(stage));
        self.retired.get_or_insert_with(Instant::now);
    }

    /// Earlier processes notice the missing control socket, and stop too.
    fn stop(&mut self) {
        if self.control.is_some() {
            // Another process may have removed it.
            let _ = fs::remove_file(self.folder.control_socket());
            self.listeners.expire(true);
        }
        self.retire(Stage::Stopped);
        self.stopped.get_or_insert_with(Instant::now);
    }

    /// The work of each tick. Returns whether the process should end.
    async fn has_ended(&mut self) -> bool {
        let is_missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        if self
            .read_table()
            .await
            .is_err_and(|error| is_missing(&error))
        {
            return true;
        }
        self.listeners.expire(false);
        self.sender.service_sockets.write_counts(&self.folder).await;
        let is_idle = self.sender.budget.connections() == 0;
        let is_unused = is_idle && !self.receiver.has_connections();
        let is_orphan = self.listeners.is_empty() && self.last_sync.elapsed() >= ORPHAN_TIMEOUT;
        match (fs::metadata(self.folder.control_socket()), &self.control) {
            (Err(error), _) if is_missing(&error) => self.stop(),
            (Ok(file), Some(control)) if file.ino() != control.inode => {
                self.retire(Stage::Replaced);
            }
            (_, Some(_)) if is_orphan && is_unused => self.stop(),
            _ => {}
        }
        // Until then, an accepted connection may still be looking for its instance.
        if self
            .retired
            .is_some_and(|since| is_idle || since.elapsed() >= OFFER_TIMEOUT)
        {
            self.sender.follow([].into_iter());
        }
        let is_late = self
            .stopped
            .is_some_and(|since| since.elapsed() >= STOP_TIMEOUT);
        is_late || (self.retired.is_some() && is_unused && self.sender.peers().is_empty())
    }
}
