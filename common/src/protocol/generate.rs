//! The macros that turn the rows of the [`table`](super::table) into types, and the traits that they implement.

use crate::error::Error;

/// An enum of requests, such as [`Command`](super::Command).
pub trait Request {
    /// The enum of its replies, such as [`Outcome`](super::Outcome).
    type Replies;
}

/// The payload of a variant of `R`. Its reply has one type.
pub trait Payload<R: Request>: Send + 'static {
    /// The content of the reply.
    type Reply: Send;

    /// Returns the variant with this payload.
    fn into_request(self) -> R;

    /// Returns the content of a reply.
    ///
    /// # Errors
    /// If the reply belongs to another variant.
    fn reply(reply: R::Replies) -> Result<Self::Reply, Error>;
}

/// A trait object that a payload of type `P` can become.
///
/// The daemon implements it for its rules. [`Command::payload`](super::Command::payload) then finds the rules of each
/// variant, and does not compile until all payloads have them.
pub trait FromPayload<P> {
    fn from_payload(payload: &P) -> &Self;
}

/// The effect of applying a request twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// It may change the state twice, so it needs a [`Tag`](crate::types::Tag).
    NeedsTag,
    /// The second time does no harm, so the client sends no tag.
    Idempotent,
    /// It changes nothing, so the cluster keeps no reply. This is part of `apply`: the answer for a released
    /// command never changes.
    OnlyReads,
}

/// Returns the error for a reply of the wrong variant.
pub(crate) fn mismatch() -> Error {
    Error::Internal {
        message: "the reply belongs to another request".to_owned(),
    }
}

/// Expands to its second argument. The first one makes that depend on whether a variant has content.
macro_rules! second {
    ($first:ty, $($second:tt)*) => { $($second)* };
}

/// Implements [`Payload`], unless the row names no reply.
macro_rules! payload {
    ($request:ident::$variant:ident($payload:ty)) => {};
    ($request:ident::$variant:ident($payload:ty) -> $reply:ident $(($content:ty))?) => {
        #[allow(unused_parens, clippy::double_parens, reason = "they are `()` for a variant without content")]
        impl Payload<$request> for $payload {
            type Reply = ($($content)?);

            fn into_request(self) -> $request {
                $request::$variant(self)
            }

            fn reply(reply: <$request as Request>::Replies) -> Result<Self::Reply, Error> {
                type Replies = <$request as Request>::Replies;
                let Replies::$reply $((second!($content, content)))? = reply else {
                    return Err(mismatch());
                };
                Ok(($(second!($content, content))?))
            }
        }
    };
}

/// Expands to the last column of a row, or to its default.
macro_rules! since {
    () => {
        Since::BASE
    };
    ($since:expr) => {
        $since
    };
}

/// Defines an enum of requests.
macro_rules! requests {
    ($(#[$doc:meta])* $name:ident($it:ident) -> $replies:ident { $(
        $(#[$variant_doc:meta])*
        $variant:ident($payload:ty) $(-> $reply:ident $(($content:ty))?)?, $retry:expr $(, $since:expr)?;
    )* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* $variant($payload),)*
        }

        #[allow(unused_variables, reason = "few rows depend on their payload")]
        impl $name {
            /// Returns the first protocol version and the first feature level that have this request.
            #[inline]
            pub fn since(&self) -> Since {
                match self {
                    $(Self::$variant($it) => since!($($since)?),)*
                }
            }

            /// Returns what a retry of this request does.
            #[inline]
            pub fn retry(&self) -> Retry {
                match self {
                    $(Self::$variant($it) => $retry,)*
                }
            }

            /// Returns whether this request is [`Retry::OnlyReads`].
            #[inline]
            pub fn only_reads(&self) -> bool {
                self.retry() == Retry::OnlyReads
            }

            /// Returns whether the table allows this reply to a request that succeeded.
            pub fn expects(&self, reply: &$replies) -> bool {
                match self {
                    $(Self::$variant(_) => true $(&& matches!(reply, $replies::$reply { .. }))?,)*
                }
            }

            /// Returns the payload as a trait object.
            pub fn payload<T: ?Sized $(+ FromPayload<$payload>)*>(&self) -> &T {
                match self {
                    $(Self::$variant(it) => <T as FromPayload<$payload>>::from_payload(it),)*
                }
            }
        }

        impl Request for $name {
            type Replies = $replies;
        }

        $(payload!($name::$variant($payload) $(-> $reply $(($content))?)?);)*
    };
}

pub(super) use {payload, requests, second, since};
