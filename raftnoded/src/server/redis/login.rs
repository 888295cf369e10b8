//! Checks the client of a closed cluster.
//!
//! The client sends its token as the password of AUTH or HELLO. Until then, it may only send QUIT and RESET. RESET also
//! logs a client out.
//!
//! A caller that an open member refuses passes the same check, and each of its logins fails.

use common::{
    Error,
    token::{InvalidToken, Token},
};
use raftnoded_base::process::connections::PendingLogin;

use super::{batch::Batch, context::Context, limits::MAX_STEPS, outcome::Outcome};
use crate::{
    redis::{reply::Reply, request::Request},
    service::{Caller, Visit},
};

/// Whether the client of a connection has logged in.
pub(super) struct Login<'a> {
    caller: Caller,
    visit: &'a Visit,
    is_required: bool,
    is_needed: bool,
    /// Present until a client that must log in has sent its first valid token.
    pending: Option<PendingLogin>,
}

impl<'a> Login<'a> {
    pub(super) fn new(
        caller: Caller,
        visit: &'a Visit,
        pending: PendingLogin,
        is_required: bool,
    ) -> Self {
        Self {
            caller,
            visit,
            is_required,
            is_needed: is_required,
            pending: is_required.then_some(pending),
        }
    }

    /// Returns whether each request must pass [`check`](Self::check).
    pub(super) fn is_required(&self) -> bool {
        self.is_required
    }

    /// Returns whether the client must log in before its next command.
    pub(super) fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Returns whether the client must log in, and never has.
    pub(super) fn is_stranger(&self) -> bool {
        self.pending.is_some()
    }

    /// Checks a request, and takes its token out. Returns the reply to a request that needs nothing else.
    pub(super) async fn check(
        &mut self,
        context: &mut Context<'_>,
        request: &mut Request,
        batch: &mut Batch,
    ) -> Outcome<Option<Reply>> {
        let token = take_token(request);
        let is_reset = is_named(request, "reset") && request.len() == 1;
        if token.is_some() && context.session.in_transaction() {
            context.session.break_transaction();
            return Err(Reply::error("AUTH does not work in MULTI").into());
        }

        // The user may change. Run the earlier commands now, with the rights of the former user.
        if token.is_some() || is_reset {
            batch.finish(context).await?;
        }
        if is_reset {
            self.is_needed = true;
            context.link.reads_ahead = false;
            self.visit.set_sender(None);
        }

        // Most requests have no token and need none, so they return here.
        let error_code = match token {
            Some(_) => "WRONGPASS",
            None if !self.is_needed || is_reset || is_named(request, "quit") => return Ok(None),
            None => "NOAUTH",
        };

        let service = context.service();
        match service.authenticate(self.caller, token).await {
            Ok(sender) => {
                self.is_needed = false;
                context.link.reads_ahead = true;
                self.pending = None;
                self.visit.set_sender(Some(sender));
                context.act_as(sender);

                // AUTH is complete. Any other command still has to run.
                Ok(is_named(request, "auth").then_some(Reply::OK))
            }
            Err(Error::Unauthenticated { message }) => {
                Err(Reply::Error(format!("{error_code} {message}")).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn is_named(request: &Request, name: &str) -> bool {
    let given = request.first();
    given.is_some_and(|given| given.eq_ignore_ascii_case(name.as_bytes()))
}

/// Takes the token out of AUTH or HELLO.
fn take_token(request: &mut Request) -> Option<Result<Token, InvalidToken>> {
    let mut token = None;
    if is_named(request, "auth") && matches!(request.len(), 2 | 3) {
        token = request.pop();
    } else if is_named(request, "hello") && request.len() <= MAX_STEPS {
        // The options follow the version. The other one has one value.
        let mut at = 2;
        while let Some(option) = request.get(at) {
            match option.eq_ignore_ascii_case(b"auth") && at + 3 <= request.len() {
                true => token = request.drain(at..at + 3).next_back(),
                false => at += 2,
            }
        }
    }
    let token = token?;
    let text = str::from_utf8(&token).map_err(|_| InvalidToken);
    Some(text.and_then(str::parse))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn only_the_token_is_taken_from_a_request() {
        for (sent, has_token, left) in [
            ("AUTH secret", true, "AUTH"),
            ("auth name secret", true, "auth name"),
            ("AUTH a b secret", false, "AUTH a b secret"),
            (
                "HELLO 3 AUTH name secret SETNAME x",
                true,
                "HELLO 3 SETNAME x",
            ),
            (
                "HELLO 3 SETNAME auth AUTH name secret",
                true,
                "HELLO 3 SETNAME auth",
            ),
            ("HELLO 3 AUTH name", false, "HELLO 3 AUTH name"),
            ("SET auth a", false, "SET auth a"),
        ] {
            let mut request: Request = sent.split(' ').map(Bytes::from).collect();
            assert_eq!(take_token(&mut request).is_some(), has_token, "{sent}");
            assert_eq!(request, left.split(' ').collect::<Vec<_>>());
        }
    }
}
