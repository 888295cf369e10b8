//! A client that sends all its commands before it reads a reply, as most libraries do.

use ::redis::{Cmd, Connection, Value};

use crate::harness::cluster::DEFAULT_TIMEOUT;

pub(crate) struct Client(Connection);

/// Returns a command from words with spaces between them.
pub(crate) fn command(words: &str) -> Cmd {
    let mut command = Cmd::new();
    for word in words.split(' ') {
        command.arg(word);
    }
    command
}

/// Returns a command that runs a script without declared keys.
pub(crate) fn eval(script: &str) -> Cmd {
    command("EVAL").arg(script).arg(0).to_owned()
}

/// Returns a reply as short text. An error starts with `-`.
pub(crate) fn show(reply: &Value) -> String {
    match reply {
        Value::Nil => "nil".to_owned(),
        Value::Okay => "OK".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::SimpleString(text) => text.clone(),
        Value::BulkString(bytes) if bytes.len() > 1000 => format!("{} bytes", bytes.len()),
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(show).collect();
            format!("[{}]", items.join(" "))
        }
        Value::ServerError(error) => {
            format!("-{} {}", error.code(), error.details().unwrap_or_default())
        }
        other => format!("{other:?}"),
    }
}

impl Client {
    pub(crate) fn connect(address: &str) -> Self {
        let client = ::redis::Client::open(format!("redis://{address}")).expect("URL");
        let connection = client.get_connection().expect("connection");
        let timeout = Some(DEFAULT_TIMEOUT);
        connection.set_read_timeout(timeout).expect("timeout");
        connection.set_write_timeout(timeout).expect("timeout");
        Self(connection)
    }

    /// Sends commands, and returns their replies.
    pub(crate) fn pipeline(&mut self, commands: &[Cmd]) -> Vec<String> {
        let packed: Vec<_> = commands.iter().map(Cmd::get_packed_command).collect();
        let sent = self.0.send_packed_command(&packed.concat());
        sent.expect("the member accepts all commands");
        let replies = commands.iter().map(|_| self.0.recv_response());
        replies.map(|reply| show(&reply.expect("reply"))).collect()
    }

    /// Sends a command without waiting for its reply.
    pub(crate) fn send(&mut self, words: &str) {
        let packed = command(words).get_packed_command();
        self.0.send_packed_command(&packed).expect("command");
    }

    /// Waits for the next reply or message.
    pub(crate) fn receive(&mut self) -> String {
        show(&self.0.recv_response().expect("reply"))
    }

    /// Sends commands with `; ` between them, and returns their replies in the same way.
    pub(crate) fn run(&mut self, commands: &str) -> String {
        let commands: Vec<_> = commands.split("; ").map(command).collect();
        self.pipeline(&commands).join("; ")
    }
}
