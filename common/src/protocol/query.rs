//! All reads and their replies. Append new variants at the end.

use serde::{Deserialize, Serialize};

use super::{Step, StepResult, WITH_LEVELS};
use crate::{
    transport::PROTOCOL_VERSION,
    types::{self, *},
};

/// Defines an enum with the variants of a public one, then newer ones.
macro_rules! extended {
    ($(#[$doc:meta])* $name:ident { $($old:ident($old_type:ty),)* } { $($(#[$new_doc:meta])* $new:ident($new_type:ty),)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $name {
            $($old($old_type),)*
            $($(#[$new_doc])* $new($new_type),)*
        }

        impl<T: Into<types::$name>> From<T> for $name {
            fn from(public: T) -> Self {
                match public.into() {
                    $(types::$name::$old(it) => Self::$old(it),)*
                }
            }
        }

        impl $name {
            /// Returns the public form, or `None` for a newer variant.
            pub fn into_public(self) -> Option<types::$name> {
                match self {
                    $(Self::$old(it) => Some(types::$name::$old(it)),)*
                    $(Self::$new(_) => None,)*
                }
            }

            /// Returns the first protocol version that has this variant.
            pub fn since(&self) -> u32 {
                match self {
                    $(Self::$old(_) => PROTOCOL_VERSION,)*
                    $(Self::$new(_) => WITH_LEVELS,)*
                }
            }
        }
    };
}

extended! {
    /// A read: the variants of [`types::Query`], then newer ones.
    Query {
        Get(Get),
        GetMany(GetMany),
        List(List),
        Count(Count),
        DescribeNamespace(DescribeNamespace),
        ListNamespaces(ListNamespaces),
        ListLeases(ListLeases),
        DescribeLease(DescribeLease),
        GetRevision(GetRevision),
        OpenView(OpenView),
        CloseView(CloseView),
        ListSchedules(ListSchedules),
        ReadBlocks(ReadBlocks),
        ListAccess(ListAccess),
        WhoAmI(WhoAmI),
    } {
        Steps(ReadSteps),
        Elements(ReadElements),
        LargeHashes(HasLargeHashes),
    }
}

extended! {
    /// The reply to a [`Query`]: the variants of [`types::QueryReply`], then newer ones.
    QueryReply {
        Entry(GetReply),
        Found(GetManyReply),
        Entries(ListReply),
        Count(CountReply),
        Namespace(NamespaceInfo),
        Namespaces(Vec<NamespaceInfo>),
        Leases(ListLeasesReply),
        Lease(DescribeLeaseReply),
        Revision(Revision),
        View(OpenViewReply),
        Closed(()),
        Schedules(Vec<ScheduleInfo>),
        Blocks(Vec<BloomBlock>),
        Access(AccessList),
        Sender(Sender),
    } {
        Steps(StepsReply),
        Elements(Box<ElementPage>),
        LargeHashes(bool),
    }
}

/// Runs steps that only read on one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSteps(pub Vec<Step>);

/// The reply to [`ReadSteps`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepsReply {
    /// The results of the first steps: about 1 MiB, and at least one.
    pub results: Vec<StepResult>,
    /// Whether a key that was read has expired since the last write.
    pub has_expired: bool,
}

/// Reads the setting of [`SetLargeHashes`](super::SetLargeHashes).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HasLargeHashes {
    pub namespace: String,
}
