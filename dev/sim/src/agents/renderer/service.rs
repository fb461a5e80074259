//! A program that reads a configuration file: it runs on the content that it loaded last, and rejects some contents.

/// Every configuration with this in it is refused until the faults end.
const POISON: &[u8] = b"3;";

#[derive(Debug, Default)]
pub(super) struct Service {
    runs: Option<Vec<u8>>,
}

impl Service {
    /// The content that it has loaded.
    pub(super) fn runs(&self) -> Option<&[u8]> {
        self.runs.as_deref()
    }

    /// Starts the service on the current file.
    pub(super) fn start(&mut self, content: Option<Vec<u8>>) {
        self.runs = content;
    }

    /// Reloads the file. If the service rejects it, the previous content stays loaded.
    pub(super) fn reload(
        &mut self,
        content: Option<Vec<u8>>,
        succeeds: bool,
    ) -> Result<(), String> {
        let poisoned = |content: &Vec<u8>| content.windows(POISON.len()).any(|it| it == POISON);
        let is_fatal = content.as_ref().is_some_and(|content| {
            String::from_utf8_lossy(content).contains(crate::invariants::changed::FATAL)
        });
        if is_fatal || (!succeeds && content.as_ref().is_some_and(poisoned)) {
            return Err("the service rejects the file".to_owned());
        }
        self.runs = content;
        Ok(())
    }
}
