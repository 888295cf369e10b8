//! The greeting of a member. postcard knows fields by position, so the protocol version says which ones follow.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
};

use crate::{
    protocol::Lineage,
    types::{Leader, Member, NodeId},
};

/// The first protocol version that has [`Welcome::lineage`].
const LINEAGE_SINCE: u32 = 14;

/// The reply of a server that accepts the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The protocol version of the connection: the highest that both sides speak.
    pub protocol: u32,
    /// The id of the cluster, as 32 hexadecimal digits. It is empty until the cluster is formed.
    pub cluster_id: String,
    /// The id of this member. It is 0 until the cluster is formed.
    pub node_id: NodeId,
    /// The leader, if this member knows one.
    pub leader: Option<Leader>,
    /// The members that this member knows.
    pub members: Vec<Member>,
    /// The maximum size of a request.
    pub max_request_bytes: u64,
    /// The latest terms of this member's history. It is `None` until the cluster is formed, and before protocol 14.
    pub lineage: Option<Lineage>,
}

impl Serialize for Welcome {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let base = (
            self.protocol,
            &self.cluster_id,
            self.node_id,
            &self.leader,
            &self.members,
            self.max_request_bytes,
        );
        match self.protocol >= LINEAGE_SINCE {
            true => (base, &self.lineage).serialize(serializer),
            false => (base,).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Welcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, WelcomeVisitor)
    }
}

struct WelcomeVisitor;

impl<'de> Visitor<'de> for WelcomeVisitor {
    type Value = Welcome;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the greeting of a member")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Welcome, A::Error> {
        let (protocol, cluster_id, node_id, leader, members, max_request_bytes) = parts
            .next_element()?
            .ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let lineage = match protocol {
            LINEAGE_SINCE.. => parts.next_element::<Option<Lineage>>()?.flatten(),
            _ => None,
        };

        Ok(Welcome {
            protocol,
            cluster_id,
            node_id,
            leader,
            members,
            max_request_bytes,
            lineage,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_protocol_14_has_the_lineage() {
        let mut welcome = Welcome {
            protocol: 14,
            cluster_id: "c".to_owned(),
            node_id: 2,
            leader: None,
            members: Vec::new(),
            max_request_bytes: 100,
            lineage: Some(Lineage::of_entry(7, 1 << 32, 5)),
        };
        let bytes = postcard::to_stdvec(&welcome).unwrap();
        assert_eq!(postcard::from_bytes::<Welcome>(&bytes).unwrap(), welcome);

        welcome.protocol = 13;
        let bytes = postcard::to_stdvec(&welcome).unwrap();
        assert_eq!(bytes, [13, 1, b'c', 2, 0, 0, 100]);
        welcome.lineage = None;
        assert_eq!(postcard::from_bytes::<Welcome>(&bytes).unwrap(), welcome);
    }
}
