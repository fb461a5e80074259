//! Resolves user and group names through `/etc/passwd` and `/etc/group`. Directory services are not queried, so a
//! lookup is fast and stays in the process. Accounts from such a service can be given by numeric id.

use std::io;
use std::path::Path;

use confd_decide::resource::Account;

const PASSWD: &str = "/etc/passwd";
const GROUP: &str = "/etc/group";

#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    #[error(
        "{kind} {name:?} does not exist in {file} (give an account of a directory service by its id)"
    )]
    Unknown {
        kind: &'static str,
        name: String,
        file: &'static str,
    },
    #[error("read {file}")]
    Unreadable {
        file: &'static str,
        #[source]
        source: io::Error,
    },
}

/// The id of a user.
pub fn user(account: &Account) -> Result<u32, AccountError> {
    lookup(account, "user", PASSWD)
}

/// The id of a group.
pub fn group(account: &Account) -> Result<u32, AccountError> {
    lookup(account, "group", GROUP)
}

fn lookup(account: &Account, kind: &'static str, file: &'static str) -> Result<u32, AccountError> {
    let name = match account {
        Account::Id(id) => return Ok(*id),
        Account::Name(name) => name,
    };
    let text = std::fs::read(Path::new(file))
        .map_err(|source| AccountError::Unreadable { file, source })?;
    find(&String::from_utf8_lossy(&text), name).ok_or_else(|| AccountError::Unknown {
        kind,
        name: name.clone(),
        file,
    })
}

/// Returns the id for `name`, which is the third field in both files.
fn find(text: &str, name: &str) -> Option<u32> {
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then_some(())?;
        fields.nth(1)?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers() {
        let text = "root:x:0:0:root:/root:/bin/sh\n+nis\nwww-data:x:33:33::/var/www:\nbad:x:many\n";
        assert_eq!(find(text, "www-data"), Some(33));
        assert_eq!(find(text, "root"), Some(0));
        assert_eq!(find(text, "bad"), None);
        assert_eq!(find(text, "www"), None);
        assert_eq!(user(&Account::Id(7)).ok(), Some(7));
        assert_eq!(user(&Account::Name("root".to_owned())).ok(), Some(0));
        let error = group(&Account::Name("no such group".to_owned())).unwrap_err();
        assert_eq!(
            error.to_string(),
            "group \"no such group\" does not exist in /etc/group (give an account of a directory service by its id)"
        );
    }
}
