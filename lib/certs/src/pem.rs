//! Pure: Reads and writes PEM. Reading tolerates what editors and `cat` do to it: any line ends, indentation, text between
//! blocks, and blocks joined without a line break.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(crate) const CERTIFICATE: &str = "CERTIFICATE";
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// RFC 7468, section 2.
const LINE_CHARS: usize = 64;

pub(crate) struct Block {
    pub(crate) label: String,
    /// `None` if the block is cut off or not base64.
    pub(crate) der: Option<Vec<u8>>,
    pub(crate) is_encrypted: bool,
}

pub(crate) fn blocks(text: &str) -> impl Iterator<Item = Block> {
    text.split(BEGIN).skip(1).filter_map(|block| {
        let (label, rest) = block.split_once(DASHES)?;
        let body = rest.split_once(END).map(|(body, _)| body);
        let decode = |body: &str| STANDARD.decode(body.replace(char::is_whitespace, "")).ok();
        Some(Block {
            label: label.to_owned(),
            der: body.and_then(decode),
            is_encrypted: label.starts_with("ENCRYPTED") || rest.contains("Proc-Type: 4,ENCRYPTED"),
        })
    })
}

pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    let mut text = format!("{BEGIN}{label}{DASHES}");
    for (index, char) in STANDARD.encode(der).chars().enumerate() {
        if index % LINE_CHARS == 0 {
            text.push('\n');
        }
        text.push(char);
    }
    format!("{text}\n{END}{label}{DASHES}\n")
}
