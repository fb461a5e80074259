//! Serves client connections that the embedding program has accepted and authenticated itself.

use std::sync::Arc;

use hyper_util::server::graceful::GracefulShutdown;
use transport::Stream;

use crate::clients::api::Api;
use crate::clients::connection::{self, ConnectionInfo, Settings};
use crate::clients::guard::Guard;
use crate::config::Protocols;

#[derive(Clone)]
pub struct Entrance {
    pub(crate) api: Arc<Api>,
    pub(crate) settings: Settings,
}

impl Entrance {
    /// Serves the connection until it ends or the server has stopped. The client is treated like one that connected
    /// without TLS, to a loopback address if `loopback` is set, so that the rules for web pages apply.
    pub async fn serve(&self, stream: Stream, loopback: bool) {
        self.serve_with(stream, loopback, None).await;
    }

    /// Like [`Entrance::serve`]. With a guard, the client may do only what that allows.
    pub async fn serve_with(&self, stream: Stream, loopback: bool, guard: Option<Arc<dyn Guard>>) {
        let closing = &self.api.closing;
        let Some(Some(permit)) = closing.run_until_cancelled(self.settings.permit()).await else {
            return;
        };
        let _running = self.api.upgraded.token();
        let _open = self.api.connection_stats.enter();
        let info = ConnectionInfo {
            protocols: Protocols::All,
            secure: false,
            loopback,
        };
        let graceful = GracefulShutdown::new();
        let (api, watcher) = (self.api.connect_with(guard), graceful.watcher());
        let served = connection::serve(stream, None, info, permit, api, &self.settings, watcher);
        let shut_down = async {
            closing.cancelled().await;
            graceful.shutdown().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = Box::pin(served) => {}
            // Never finishes: it only asks the connection to end.
            () = shut_down => {}
        }
    }
}
