//! The folder of the Unix sockets through which the proxy sends requests to the relay. Only the workers' account may enter
//! it, because a request on such a socket passes no password and no address list.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::Path;

use confd_decide::resource::Account;
use confd_deliver::accounts;

/// The relay may outlive the proxy, so only it removes the sockets.
pub(crate) const RELAY_FOLDER: &str = "relay";

/// `account` is that of the workers, as in `Front::user`.
pub(crate) fn create(folder: &Path, account: Option<&str>) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(folder)?;
    let name = account.and_then(|account| account.split(' ').next());
    let user = name.and_then(|name| accounts::user(&Account::Name(name.to_owned())).ok());
    chown(folder, user, None)
}
