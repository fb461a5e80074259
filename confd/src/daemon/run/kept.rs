//! A service that an agent keeps by itself, where no program around it does, and the resource of a proxy of confd's own.

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::decide::agent::Fault;
use crate::decide::child::Settings;
use crate::deliver::supervisor::{Change, Order, supervise};
use crate::settings::confdir::{Units, built_in};
use crate::settings::config::Config;
use crate::settings::front::certificates::{Certificates, gather};
use crate::settings::front::place::clear;
use crate::settings::front::{Front, NAME};

/// A service that runs beside the agent, and the way to its keeper.
#[derive(Debug)]
pub(super) struct Kept {
    orders: mpsc::Sender<Order>,
    keeper: JoinHandle<()>,
    front: Option<Front>,
}

impl Kept {
    /// Has it started when all files are in place.
    pub(super) fn start(
        settings: Settings,
        changes: mpsc::Receiver<Change>,
        front: Option<Front>,
    ) -> Self {
        // 1: there is one order, to end.
        let (tell, orders) = mpsc::channel(1);
        Self {
            orders: tell,
            keeper: tokio::spawn(supervise(settings, changes, orders)),
            front,
        }
    }

    /// Ends it, and waits for that.
    pub(super) async fn end(self) {
        // Both fail only if it has ended already.
        let _ = self.orders.send(Order::Stop).await;
        let _ = self.keeper.await;
        if let Some(front) = &self.front {
            clear(front);
        }
    }
}

/// The certificates of the folder that was named, if one was.
fn certificates(front: &Front) -> std::io::Result<Option<Certificates>> {
    let Some((_, folder)) = &front.tls else {
        return Ok(None);
    };
    let found = gather(folder, &front.folder)?;
    for fault in &found.faults {
        tracing::warn!("certificate left out: {fault}");
    }
    Ok(Some(found))
}

/// Adds the resource of the proxy that confd keeps, if it keeps one.
pub(super) fn add_front(units: &mut Units, config: &Config) {
    let Some(front) = &config.front else {
        return;
    };
    let certificates = match certificates(front) {
        Ok(certificates) => certificates,
        Err(error) => {
            let message = format!("read the certificates of --proxy-certs: {error}");
            let fault = Fault {
                message,
                hint: None,
            };
            units.insert(NAME.to_owned(), Err(fault));
            return;
        }
    };
    let (text, sources) = front.resource(certificates.as_ref());
    let unit = built_in(NAME, &text, &sources, &config.defaults);
    if units.insert(NAME.to_owned(), unit).is_some() {
        let folder = config.confdir.display();
        tracing::warn!("resource {NAME} of {folder} is left out: --proxy has one of this name");
    }
}
