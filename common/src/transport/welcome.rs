//! The greeting of a member. postcard knows fields by position, so the protocol version says which ones follow.

use std::{fmt, ops::RangeInclusive};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
    ser::SerializeStruct,
};

use crate::{
    protocol::Lineage,
    types::{Leader, Member, NodeId},
};

/// The protocol versions that have [`Welcome::lineage`].
const WITH_LINEAGE: RangeInclusive<u32> = 14..=super::LATEST_PROTOCOL;

const FIELDS: [&str; 7] = [
    "protocol",
    "cluster_id",
    "node_id",
    "leader",
    "members",
    "max_request_bytes",
    "lineage",
];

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
        let mut fields = serializer.serialize_struct("Welcome", FIELDS.len())?;
        fields.serialize_field("protocol", &self.protocol)?;
        fields.serialize_field("cluster_id", &self.cluster_id)?;
        fields.serialize_field("node_id", &self.node_id)?;
        fields.serialize_field("leader", &self.leader)?;
        fields.serialize_field("members", &self.members)?;
        fields.serialize_field("max_request_bytes", &self.max_request_bytes)?;
        if WITH_LINEAGE.contains(&self.protocol) {
            fields.serialize_field("lineage", &self.lineage)?;
        }
        fields.end()
    }
}

impl<'de> Deserialize<'de> for Welcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Welcome", &FIELDS, WelcomeVisitor)
    }
}

struct WelcomeVisitor;

impl<'de> Visitor<'de> for WelcomeVisitor {
    type Value = Welcome;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the greeting of a member")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Welcome, A::Error> {
        let protocol = next(&mut fields)?;
        Ok(Welcome {
            protocol,
            cluster_id: next(&mut fields)?,
            node_id: next(&mut fields)?,
            leader: next(&mut fields)?,
            members: next(&mut fields)?,
            max_request_bytes: next(&mut fields)?,
            lineage: match WITH_LINEAGE.contains(&protocol) {
                true => next(&mut fields)?,
                false => None,
            },
        })
    }
}

fn next<'de, A: SeqAccess<'de>, T: Deserialize<'de>>(fields: &mut A) -> Result<T, A::Error> {
    let field = fields.next_element()?;
    field.ok_or_else(|| A::Error::custom("a greeting lacks a field"))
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
