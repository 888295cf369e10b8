//! The decoder for all text that users save or type, in `raftctl` and `raftnoded`.
//!
//! Windows programs write a byte order mark, and PowerShell writes UTF-16. Line ends stay as they are, because a
//! quoted value may contain them. So parsers must accept CRLF.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// The maximum size of a file with settings, contexts, tokens or certificates.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Converts a stream to UTF-8 without a byte order mark. Bytes without a mark pass unchanged.
pub fn decode<R: Read>(from: R) -> impl Read + use<R> {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(from)
}

/// Reads a whole text of at most `limit` bytes. A device or a pipe may be endless.
///
/// # Errors
/// If the text is larger, or if a line is not UTF-8.
pub fn read(from: impl Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut limited = decode(from).take(limit.saturating_add(1));
    if limited.read_to_end(&mut bytes)? as u64 > limit {
        let message = format!("it is larger than {} MiB", limit >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        let message = format!("line {line} is not UTF-8; save the file in that encoding");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

/// Reads a small file, such as settings or a token.
///
/// # Errors
/// See [`read`].
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read(File::open(path)?, MAX_FILE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_windows_programs_becomes_utf_8() {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}ü".encode_utf16().flat_map(bytes).collect()
        };
        for written in [
            b"\xc3\xbc".to_vec(),
            b"\xef\xbb\xbf\xc3\xbc".to_vec(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(read(&written[..], 2).unwrap(), "ü");
        }
    }

    #[test]
    fn an_error_names_the_limit_or_the_line() {
        let endless = read_file("/dev/zero").unwrap_err();
        assert_eq!(endless.to_string(), "it is larger than 4 MiB");
        let latin = read(&b"a\r\n\xfc"[..], 10).unwrap_err();
        assert!(latin.to_string().starts_with("line 2 is not UTF-8"));
    }
}
