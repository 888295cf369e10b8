//! The protocol version and the feature level that a request needs.
//!
//! A connection carries a request from its protocol version on. The log and `apply` have it from its feature level on.
//! The numbers of a released request never change.

use crate::{transport::PROTOCOL_VERSION, types::FeatureLevel};

/// The lowest feature level at which a cluster serves data. A cluster below it rises to it by itself.
pub const BASE_LEVEL: FeatureLevel = 5;

/// The first protocol version and the first feature level that have all features of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Since {
    pub protocol: u32,
    pub level: FeatureLevel,
}

impl Since {
    /// What every member and every serving cluster has: all of release 0.6.
    pub const BASE: Self = Self {
        protocol: PROTOCOL_VERSION,
        level: BASE_LEVEL,
    };

    /// What release 0.7 adds.
    pub const RELEASE_7: Self = Self {
        protocol: 14,
        level: 6,
    };

    /// Returns the first version and level that have both `self` and `other`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            protocol: self.protocol.max(other.protocol),
            level: self.level.max(other.level),
        }
    }
}
