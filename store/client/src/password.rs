//! A password in a file, such as a mounted Kubernetes or Docker secret.
//! Each login reads the file again, so a changed password needs no restart.

use std::path::{Path, PathBuf};

/// The errors never contain the file's content.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    #[error("read the password file {}: {reason}", path.display())]
    Read { path: PathBuf, reason: String },
    #[error("the password file {} is empty", path.display())]
    Empty { path: PathBuf },
}

impl PasswordError {
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Read { .. } => {
                "check --password-file or MUSTER_PASSWORD_FILE, and that this user may read the file"
            }
            Self::Empty { .. } => "write the password into the file",
        }
    }
}

/// Returns the file's text without a byte order mark and final line breaks. Spaces belong to the password.
pub fn read(path: &Path) -> Result<String, PasswordError> {
    let text = agent::input::read_text(path);
    let text = text.map_err(|cause| PasswordError::Read {
        path: path.to_owned(),
        reason: cause.to_string(),
    })?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(PasswordError::Empty {
            path: path.to_owned(),
        }),
        password => Ok(password.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_from_any_editor_gives_the_same_password() {
        let path = std::env::temp_dir().join(format!("muster-password-{}", std::process::id()));
        for text in ["a b", "a b\n", "a b\r\n\r\n", "\u{feff}a b\r\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(read(&path).unwrap(), "a b", "{text:?}");
        }
        let utf16 = "\u{feff}a b\r\n".encode_utf16().flat_map(u16::to_le_bytes);
        std::fs::write(&path, utf16.collect::<Vec<u8>>()).unwrap();
        assert_eq!(read(&path).unwrap(), "a b");
        std::fs::remove_file(path).unwrap();
    }
}
