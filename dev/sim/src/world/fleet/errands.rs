//! Requests that change the table: a voter reads it, decides, and writes on the condition that its reasons still hold.
//! An errand may end at any step, and its sender then tries again. Joins follow `up/fleet/src/welcome.rs`.

use std::net::{Ipv4Addr, SocketAddr};

use catalog::fleet::{Host, INVITATIONS_PREFIX, PORT_DEFAULT, Role, SETTINGS_KEY, Settings};
use fleet::admission::{
    self, Application, Context, Decision, Invitation, InvitationOptions, Refusal,
};
use store_machine::reply::Reply;
use store_machine::request::{Compare, TxnOp};
use store_member::response::Body;

use super::node::{self, Node};
use super::table::{self, Table};
use super::{FleetEvent, Waiter};
use crate::bugs::Bug;
use crate::invariants::Check;
use crate::plan::MS;
use crate::queue::Event;
use crate::world::World;

const KEY: &[u8] = b"key";
const PROGRAM: &str = "0.2.0";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Errand {
    /// The first host lists itself.
    Found,
    Invite {
        number: u64,
        is_single: bool,
        replaces: Option<usize>,
    },
    Join {
        node: usize,
        invitation: u64,
    },
    Remove {
        node: usize,
    },
    ToggleVoters,
}

impl World {
    /// Sends an errand to one of the nodes that believe they vote.
    pub(super) fn send_errand(&mut self, errand: Errand) {
        let votes = |place: &usize| {
            let member = self.hosts[*place].member();
            member.is_some_and(|member| !member.is_learner() && member.machine().applied().0 > 0)
        };
        let voters: Vec<_> = self.fleet.copies().into_iter().filter(votes).collect();
        if let Some(&place) = voters.get(self.rng.place(voters.len())) {
            let voter = self.fleet.owners[place];
            self.ask_store(voter, table::read(), Waiter::ErrandRead(errand));
        }
    }

    pub(super) fn invite(&mut self, replaces: Option<usize>) {
        self.fleet.invitations += 1;
        let is_single = replaces.is_some() || self.rng.once_in(3);
        self.send_errand(Errand::Invite {
            number: self.fleet.invitations,
            is_single,
            replaces,
        });
    }

    pub(super) fn try_to_join(&mut self, node: usize) {
        if let Some(invitation) = self.fleet.nodes[node].invitation {
            self.send_errand(Errand::Join { node, invitation });
        }
    }

    pub(super) fn decide_errand(&mut self, voter: usize, errand: Errand, table: &Table) -> Check {
        let (guards, writes) = match errand {
            Errand::Found => {
                let invitation = Invitation::new("0", terms(None), None, KEY);
                match self.admission(0, 0, Some(&invitation), &[]) {
                    Ok(Decision::Admit { host, .. }) if table.hosts.is_empty() => {
                        put_host(table, &host)
                    }
                    _ => return Ok(()),
                }
            }
            Errand::Invite {
                number,
                is_single,
                replaces,
            } => {
                let terms = terms(replaces.map(|old| self.fleet.nodes[old].name.clone()));
                let invitation =
                    Invitation::new(&number.to_string(), terms, is_single.then_some(1), KEY);
                (Vec::new(), vec![put_invitation(number, &invitation)])
            }
            Errand::Join {
                node,
                invitation: number,
            } => {
                let key = invitation_key(number);
                let stored = table
                    .value(&key)
                    .and_then(|it| serde_json::from_slice(it).ok());
                let decision = self.admission(node, number, stored.as_ref(), &table.hosts);
                let Ok(Decision::Admit {
                    host, invitation, ..
                }) = decision
                else {
                    return self.answer_join(node, decision.is_ok());
                };
                let (mut guards, mut writes) = put_host(table, &host);
                guards.push(table.unchanged(&key));
                guards.retain(|_| self.bug != Some(Bug::JoinUnguarded));
                writes.push(put_invitation(number, &invitation));
                (guards, writes)
            }
            Errand::Remove { node } => match table.host(&node::id(node)) {
                Some(host) => put_host(
                    table,
                    &Host {
                        leaving: true,
                        ..host.clone()
                    },
                ),
                None => return Ok(()),
            },
            Errand::ToggleVoters => {
                let voters = if table.settings.voters == 3 { 5 } else { 3 };
                let value = serde_json::to_vec(&Settings {
                    voters,
                    ..Settings::default()
                });
                (
                    Vec::new(),
                    vec![table::put(SETTINGS_KEY, value.unwrap_or_default())],
                )
            }
        };
        self.trace_line(|| format!("node {} writes {errand:?}", node::id(voter)));
        let write = table::write(self.history.ops.len(), guards, writes);
        self.ask_store(voter, write, Waiter::ErrandWrite(errand));
        Ok(())
    }

    /// An invitation's number is its secret. Clocks and versions agree.
    fn admission(
        &self,
        node: usize,
        secret: u64,
        invitation: Option<&Invitation>,
        hosts: &[Host],
    ) -> Result<Decision, Refusal> {
        let address = Ipv4Addr::new(192, 0, 2, u8::try_from(node + 1).unwrap_or(u8::MAX));
        let application = Application {
            secret: secret.to_string(),
            name: self.fleet.nodes[node].name.clone(),
            socket: SocketAddr::from((address, PORT_DEFAULT)),
            program: PROGRAM.to_owned(),
            now_ms: self.now / MS,
        };
        let context = Context {
            id: &node::id(node),
            certificate: "",
            invitation,
            before_removal: &[],
            hosts,
            key: KEY,
            own_address: address.into(),
            program: PROGRAM,
            now_ms: self.now / MS,
        };
        admission::decide(&application, &context)
    }

    pub(super) fn errand_written(&mut self, voter: usize, errand: Errand, body: &Body) {
        let succeeded = matches!(body, Body::Applied(Reply::Txn(reply)) if reply.succeeded);
        match errand {
            Errand::Invite {
                number,
                is_single,
                replaces,
            } if succeeded => self.set_up_nodes(number, is_single, replaces),
            // The next read shows whether the host is in the table.
            Errand::Join { .. } => self.ask_store(voter, table::read(), Waiter::ErrandRead(errand)),
            _ => {}
        }
    }

    /// Up to three hosts use an invitation at once, sometimes under one name.
    fn set_up_nodes(&mut self, invitation: u64, is_single: bool, replaces: Option<usize>) {
        let first = self.fleet.nodes.len();
        let nodes = first..=first + self.rng.place(3);
        let are_twins = self.rng.once_in(4);
        for node in nodes.clone() {
            let name = match replaces {
                Some(old) => self.fleet.nodes[old].name.clone(),
                None => format!("h{}", 1 + if are_twins { first } else { node }),
            };
            self.fleet.nodes.push(Node {
                name,
                invitation: Some(invitation),
                ..Node::default()
            });
            let delay = self.rng.skewed(1, 100 * MS);
            self.after(delay, Event::Fleet(FleetEvent::Tick(node)));
        }
        if is_single {
            self.fleet.joins.share_one_use(nodes.collect());
        }
    }

    /// The answer is often lost, as if the host had been killed before it could record it.
    fn answer_join(&mut self, node: usize, is_admitted: bool) -> Check {
        let is_lost = !self.net.is_fault_free && self.rng.once_in(3);
        if is_lost || !self.node_runs(node) || self.fleet.nodes[node].invitation.take().is_none() {
            return Ok(());
        }
        if !is_admitted {
            self.switch_off_for_good(node);
        }
        self.fleet.joins.answered(node, is_admitted)
    }
}

fn terms(replace: Option<String>) -> InvitationOptions {
    InvitationOptions {
        role: Role::Member,
        replace,
        expires_at_ms: u64::MAX,
        ..InvitationOptions::default()
    }
}

fn put_host(table: &Table, host: &Host) -> (Vec<Compare>, Vec<TxnOp>) {
    let put = table::put(&host.key(), serde_json::to_vec(host).unwrap_or_default());
    (
        vec![table.no_later_host(), table.unchanged(&host.key())],
        vec![put],
    )
}

fn put_invitation(number: u64, invitation: &Invitation) -> TxnOp {
    table::put(
        &invitation_key(number),
        serde_json::to_vec(invitation).unwrap_or_default(),
    )
}

fn invitation_key(number: u64) -> String {
    format!("{INVITATIONS_PREFIX}{number}")
}
