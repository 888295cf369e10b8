//! Commands that the user can paste into a shell.

use common::shell::{is_plain, quoted};

/// Returns the word that a shell reads as exactly these bytes, which must not include zero.
pub(crate) fn word(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    let text = String::from_utf8_lossy(bytes);
    if super::text::escape(bytes) == text {
        return quoted(&text);
    }

    // Bytes that cannot be printed need the escapes of bash and zsh.
    let escaped = bytes.iter().map(|byte| match is_plain(*byte) {
        true => char::from(*byte).to_string(),
        false => format!("\\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

/// Returns a long option with its value, after a space.
pub(crate) fn option(name: &str, value: impl AsRef<[u8]>) -> String {
    let value = value.as_ref();
    let separator = if value.starts_with(b"-") { '=' } else { ' ' };
    format!(" --{name}{separator}{}", word(value))
}

/// Returns a subcommand with its arguments and options. If an argument looks like an option, all of them follow `--`.
pub(crate) fn subcommand(name: &str, arguments: &[&[u8]], options: &str) -> String {
    let words = Vec::from_iter(arguments.iter().map(word)).join(" ");
    let options = options.trim_start();

    match arguments.iter().any(|argument| argument.starts_with(b"-")) {
        true => format!("{name} {options} -- {words}"),
        false => format!("{name} {words} {options}"),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_a_word_as_its_bytes() {
        let table: [(&[u8], &str); 7] = [
            (b"app/a.toml", "app/a.toml"),
            (b"", "''"),
            (b"$HOME *!", "'$HOME *!'"),
            (b"it's", r"'it'\''s'"),
            ("grün".as_bytes(), "'grün'"),
            (b"a\\'\n", r"$'a\x5c\x27\x0a'"),
            (b"\x1b\xffa", r"$'\x1b\xffa'"),
        ];
        for (bytes, expected) in table {
            assert_eq!(word(bytes), expected);
            let script = format!("printf %s {expected}");
            let printed = Command::new("bash").args(["-c", &script]).output();
            assert_eq!(printed.unwrap().stdout, bytes);
        }
        assert_eq!(option("prefix", "-a"), " --prefix=-a");
    }
}
