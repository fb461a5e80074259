//! A new host's side of a join, before any of its parts starts. It is checked first and committed second.
//!
//! The host's key and the token are on disk before the commit is sent, and the state is written last. So a kill at any
//! step leaves either nothing, or enough for the next start to finish the join.

use std::net::SocketAddr;
use std::time::Duration;

use agent::Failure;
use agent::clock::unix_millis;
use bytes::Bytes;
use catalog::fleet::{PORT_DEFAULT, Role};
use certs::identity::Identity;
use store_machine::request::{KeyRange, RangeEnd, RangeRequest};
use store_machine::revision::LeaseId;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use transport::Listener;

use crate::address::{self, Given};
use crate::admission::Application;
use crate::config::Config;
use crate::folder::{FLEET, FORMAT, PENDING_TOKEN, REFUSED, SEALING_KEY, STORE, State};
use crate::message::{Hello, Problem, Reply, Request};
use crate::node::{PROGRAM, SLOW_REPLY_TIMEOUT};
use crate::table::{Table, Version};
use crate::token::{Contact, Token};
use crate::wire;

/// How long the check is repeated while a port is closed or the store has no leader: a proxy's reload, or an election.
const PATIENCE: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the host's place in a fleet. Joins first if it has a token, or an interrupted join to finish.
pub async fn enter(config: &Config) -> Result<Option<State>, Failure> {
    let folder = &config.folder;
    if let Some(state) = folder.state()? {
        if let Some(refusal) = folder.read(REFUSED)? {
            return Err(
                Failure::usage(format!("an earlier start found that {refusal}"))
                    .hint(folder.clone_hint()),
            );
        }
        if config
            .token
            .as_ref()
            .is_some_and(|token| token.fleet != state.fleet)
        {
            return Err(Failure::usage(format!(
                "--join: this host is in another fleet, as {}",
                state.name
            ))
            .hint(
                "start it without --join and run `muster hosts leave`, or use another --data-dir",
            ));
        }
        let is_new = |token: &&Token| state.invitation != Some(token.id());
        if config.token.as_ref().filter(is_new).is_some() {
            tracing::warn!(
                "this host is in the fleet already, so the new token changes neither its role nor its limits; for that, run \
                 `muster hosts remove {}` on a member, and join with an invitation made after it",
                state.name
            );
        }
        return Ok(Some(state));
    }
    let pending = folder
        .read(PENDING_TOKEN)?
        .and_then(|text| Token::parse(&text).ok());
    let Some(token) = config.token.as_ref().or(pending.as_ref()) else {
        return Ok(None);
    };
    if folder
        .former_states()
        .any(|former| former.invitation == Some(token.id()))
    {
        return Err(Failure::usage(
            "--join: this host was removed from the fleet after it had used this token",
        )
        .hint("run `muster invite` on a member for a new token, or remove --join"));
    }
    check_no_data(config)?;
    // A host that cannot start must not get into the table.
    crate::client_port::bind(&config.store.listen_client)?;
    let had_key = folder.path(FLEET).exists();
    let problem = match Box::pin(join(config, token)).await {
        Ok(state) => return Ok(Some(state)),
        Err(problem) => problem,
    };
    let failure = Failure::new(format!("join the fleet: {}", problem.message));
    if problem.is_temporary && folder.path(PENDING_TOKEN).exists() {
        return Err(
            failure.hint("start again to finish the join; the fleet may list this host already")
        );
    }
    // What cannot be deleted only makes the next start try again.
    let _ = std::fs::remove_file(folder.path(PENDING_TOKEN));
    if !had_key {
        let _ = std::fs::remove_dir_all(folder.path(FLEET));
        let _ = std::fs::remove_dir(&folder.0);
    }
    // A service manager need not repeat what was refused.
    let status = if problem.is_temporary {
        agent::failure::FAILED
    } else {
        agent::failure::USAGE
    };
    Err(failure.with_status(status).maybe_hint(problem.hint))
}

/// A store that holds only what agents write again is set aside. Anything else would be lost to its user.
fn check_no_data(config: &Config) -> Result<(), Failure> {
    let path = config.folder.path(STORE);
    if config.folder.member_id()?.is_none() {
        return Ok(());
    }
    let read = store_server::replica::store::read(&path, None);
    let Some((_, machine)) =
        read.map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?
    else {
        return Ok(());
    };
    let all = KeyRange {
        start: Bytes::from_static(&[0]),
        end: RangeEnd::Open,
    };
    let all = machine.range(&RangeRequest {
        keys_only: true,
        ..RangeRequest::latest(all)
    });
    let mut pairs = all
        .map_err(|refusal| Failure::during("read this host's store", &refusal))?
        .kvs;
    pairs.retain(|pair| pair.lease == LeaseId::NONE && !pair.key.starts_with(b"/muster/routes/"));
    pairs.first().map_or(Ok(()), |first| {
        let (count, key, path) = (
            pairs.len(),
            String::from_utf8_lossy(&first.key),
            path.display(),
        );
        Err(Failure::usage(format!(
            "--join: this host's store has keys of its own, such as {key:?} ({count} in all)"
        ))
        .hint(format!(
            "a fleet has one store: copy what you need, then move {path} away"
        )))
    })
}

struct Applicant<'a> {
    config: &'a Config,
    token: &'a Token,
    identity: Identity,
    socket: SocketAddr,
}

async fn join(config: &Config, token: &Token) -> Result<State, Problem> {
    let routed = || {
        token
            .contacts
            .iter()
            .find_map(|contact| address::towards(contact.socket.ip()))
    };
    let socket = config
        .address
        .map(Given::socket)
        .or_else(|| Some((routed()?, PORT_DEFAULT).into()));
    let socket = socket.ok_or_else(|| {
        let first = token
            .contacts
            .first()
            .map(|contact| contact.socket.ip().to_string());
        Problem::new(format!(
            "this host has no route to {}",
            first.unwrap_or_default()
        ))
        .hint("check the network")
    })?;
    let listener = wire::listen(socket)?;
    let identity = config.folder.identity_or_new()?;
    let applicant = Applicant {
        config,
        token,
        identity,
        socket,
    };
    tokio::select! {
        state = applicant.apply() => state,
        // Never finishes, and holds nothing.
        () = applicant.show_key(&listener) => Err(Problem::new("stopped listening")),
    }
}

impl Applicant<'_> {
    /// Completes handshakes, by which a member checks this host's address.
    async fn show_key(&self, listener: &Listener) {
        loop {
            match listener.accept().await {
                Ok((socket, _)) => {
                    drop(timeout(wire::CONNECT_TIMEOUT / 2, self.identity.accept(socket)).await);
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn apply(&self) -> Result<State, Problem> {
        let deadline = Instant::now() + PATIENCE;
        let contact = loop {
            match self.check().await {
                Err(problem) if problem.is_temporary && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                checked => break checked?,
            }
        };
        self.config
            .folder
            .write(PENDING_TOKEN, &self.token.encode())?;
        match self.ask(contact, true).await? {
            Reply::Joined {
                table,
                sealing_key,
                has_short_history,
            } => self
                .settle(table, sealing_key.as_deref(), has_short_history)
                .map_err(|failure| Problem::temporary(failure.message)),
            _ => Err(Problem::temporary("the member has lost its vote")),
        }
    }

    /// Returns a contact that would admit this host.
    async fn check(&self) -> Result<&Contact, Problem> {
        let mut last = Problem::new("no host that the token names votes any more")
            .hint("run `muster invite` for a new token");
        for contact in &self.token.contacts {
            match self.ask(contact, false).await {
                Ok(Reply::Checked {
                    ports,
                    sealing_key_id,
                }) => {
                    self.check_sealing_key(&sealing_key_id)?;
                    futures::future::try_join_all(
                        ports.iter().map(|(name, socket)| reach(name, *socket)),
                    )
                    .await?;
                    return Ok(contact);
                }
                Ok(_) => {}
                Err(problem) if problem.is_temporary => last = problem,
                Err(problem) => return Err(problem),
            }
        }
        Err(last)
    }

    fn check_sealing_key(&self, id: &str) -> Result<(), Problem> {
        let is_given = self.config.sealing_key.is_some() && self.token.role == Role::Member;
        if is_given && self.config.sealing_key()?.id() != id {
            return Err(Problem::new("--sealing-key is not the fleet's key")
                .hint("remove --sealing-key; the join brings the key"));
        }
        Ok(())
    }

    /// The handshake verifies the member's key before the secret is sent.
    async fn ask(&self, contact: &Contact, commit: bool) -> Result<Reply, Problem> {
        let mut stream = wire::connect(&self.identity, &contact.id, contact.socket)
            .await
            .map_err(|error| {
                Problem::temporary(error.to_string()).hint(match error.kind() {
                    std::io::ErrorKind::InvalidData => {
                        "the token is of another fleet, or its host was reinstalled; get a new one"
                            .to_owned()
                    }
                    _ => format!(
                        "check that muster runs there, and open TCP port {} to this host",
                        contact.socket.port()
                    ),
                })
            })?;
        let application = Application {
            secret: self.token.secret.clone(),
            name: self.config.name.clone(),
            socket: self.socket,
            program: PROGRAM.to_owned(),
            now_ms: unix_millis(),
        };
        let request = Request::Join {
            application,
            commit,
        };
        let hello = Hello::new(&self.token.fleet, Version::default(), self.socket, request);
        let exchange = hello.ask(&mut stream, wire::MEMBER_BYTES_MAX);
        match timeout(SLOW_REPLY_TIMEOUT, exchange)
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
            Ok(Reply::Refused(problem)) => Err(problem),
            Ok(reply) => Ok(reply),
            Err(error) => Err(Problem::temporary(format!(
                "no reply from {}: {error}",
                contact.socket
            ))),
        }
    }

    fn settle(
        &self,
        table: Table,
        sealing_key: Option<&str>,
        has_short_history: bool,
    ) -> Result<State, Failure> {
        let folder = &self.config.folder;
        let own = table
            .by_id(&self.identity.id)
            .ok_or_else(|| Failure::new("the fleet's table lacks this host"))?;
        if own.role == Role::Member && folder.path(STORE).exists() {
            tracing::warn!(
                "this host now uses the fleet's local CA; run `muster certs trust` again"
            );
        }
        let has_other_key = folder.read(SEALING_KEY)?.as_deref() != sealing_key;
        let mut replaced = vec![STORE];
        replaced.extend(has_other_key.then_some(SEALING_KEY));
        if let Some(aside) = folder.set_aside(&replaced)? {
            tracing::info!("this host's earlier data is now in {}", aside.display());
        }
        folder.set_short_history(has_short_history)?;
        if let Some(text) = sealing_key.filter(|_| has_other_key) {
            folder.write(SEALING_KEY, text)?;
        }
        let state = State {
            format: FORMAT,
            fleet: self.token.fleet.clone(),
            name: own.name.clone(),
            role: own.role,
            socket: self.socket,
            is_own_address: self.config.address.is_none()
                && address::is_own(self.socket.ip()) == Some(true),
            home: None,
            invitation: Some(self.token.id()),
            refused_generation: None,
            store_generation: table.version.generation,
            table,
        };
        folder.save(&state)?;
        // The state takes precedence over it.
        let _ = std::fs::remove_file(folder.path(PENDING_TOKEN));
        Ok(state)
    }
}

async fn reach(name: &str, socket: SocketAddr) -> Result<(), Problem> {
    let cause = match timeout(wire::CONNECT_TIMEOUT, TcpStream::connect(socket)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    let (ip, port) = (socket.ip(), socket.port());
    Err(Problem::temporary(format!(
        "this host cannot reach port {port} of {name} at {ip}: {cause}"
    ))
    .hint(format!(
        "open TCP port {port} on {name}; `muster doctor` there shows whether it listens"
    )))
}
