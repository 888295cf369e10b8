//! Asks another member for its term, for the proof that this member still leads.
//!
//! An answer counts only for reads that began before its question was sent. A question may be cancelled, but its answer
//! still arrives on the connection. So the client counts the unanswered questions, and takes only the last answer.

use std::{io, sync::Arc};

use futures::{SinkExt, StreamExt};

use super::{
    dialer::Dialer,
    network::{Context, Link},
    protocol::{Channel, ControlConnection, ControlReply, ControlRequest},
};
use crate::types::MemberInfo;

/// A connection with this many questions without an answer is replaced.
const MAX_UNANSWERED: usize = 16;

/// Asks one member over a dedicated connection.
pub(crate) struct TermClient {
    dialer: Dialer<ControlReply, ControlRequest>,
    connection: Option<ControlConnection>,
    unanswered: usize,
}

impl TermClient {
    pub(crate) fn new(context: &Arc<Context>, id: u64, info: &MemberInfo) -> Self {
        Self {
            dialer: Dialer::new(Link::new(context, id, info), Channel::Control),
            connection: None,
            unanswered: 0,
        }
    }
}

impl AskTerm for TermClient {
    async fn term(&mut self) -> io::Result<u64> {
        // Connect if there is no connection, or if it has stopped answering.
        let connection = match &mut self.connection {
            Some(connection) if self.unanswered < MAX_UNANSWERED => connection,
            unusable => {
                *unusable = None;
                self.unanswered = 0;
                unusable.insert(self.dialer.connect().await?)
            }
        };

        let term = ask(connection, &mut self.unanswered).await;
        if term.is_err() {
            self.connection = None;
        }
        term
    }
}

/// Sends a question, and returns its answer. It skips the answers to cancelled questions, which may be outdated.
async fn ask(connection: &mut ControlConnection, unanswered: &mut usize) -> io::Result<u64> {
    // Count the question as soon as it is buffered. It is sent later even if the flush is cancelled.
    connection.feed(ControlRequest::Term).await?;
    *unanswered += 1;
    connection.flush().await?;

    loop {
        let reply = connection.next().await;
        let reply = reply.ok_or(io::ErrorKind::UnexpectedEof)??;
        let ControlReply::Term(term) = reply else {
            return Err(io::ErrorKind::InvalidData.into());
        };

        *unanswered -= 1;
        if *unanswered == 0 {
            return Ok(term);
        }
    }
}

/// A client that asks one member for its term.
pub(crate) trait AskTerm: Send + 'static {
    /// Returns the term of the member at a moment after this call. It is safe to cancel, and needs no timeout.
    fn term(&mut self) -> impl Future<Output = io::Result<u64>> + Send;
}

#[cfg(test)]
mod tests {
    use common::transport::{Connection, framed};
    use futures::FutureExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_answer_to_an_earlier_question_does_not_count() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap());
        let mut near: ControlConnection = framed(near.await.unwrap().into(), 100);
        let (far, _) = listener.accept().await.unwrap();
        let mut far: Connection<ControlRequest, ControlReply> = framed(far.into(), 100);
        let mut unanswered = 0;
        assert!(ask(&mut near, &mut unanswered).now_or_never().is_none());
        let answer = async {
            for term in [1, 2] {
                far.next().await.unwrap().unwrap();
                far.send(ControlReply::Term(term)).await.unwrap();
            }
        };
        let (term, ()) = tokio::join!(ask(&mut near, &mut unanswered), answer);
        assert_eq!(term.unwrap(), 2);
    }
}
