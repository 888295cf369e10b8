//! Trait objects that apply the rules to a payload of any type. The rules are constants, so their calls are direct.

use common::{Error, protocol::FromPayload};

use super::{
    Audit, Bounds, Checked, CommandPayload, Cost, Label, Plan, Prerequisite, QueryPayload, Rights,
    Shape, Uses,
};

/// A payload with its [`CommandRules`](super::CommandRules).
pub(crate) trait AnyCommand {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error>;
    fn rights(&self, user: &Rights<'_>) -> Checked;
    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost;
    fn shape(&self) -> Shape;
    fn prerequisite(&self) -> Option<Prerequisite<'_>>;
    fn audit(&self) -> Option<Audit>;
    fn activity(&self) -> Label<'_>;
}

impl<P: CommandPayload> AnyCommand for P {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        (P::RULES.limits)(self, bounds)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        (P::RULES.rights)(self, user)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        (P::RULES.cost)(self, uses)
    }

    fn shape(&self) -> Shape {
        (P::RULES.shape)(self)
    }

    fn prerequisite(&self) -> Option<Prerequisite<'_>> {
        (P::RULES.prerequisite)(self)
    }

    fn audit(&self) -> Option<Audit> {
        (P::RULES.audit)(self)
    }

    fn activity(&self) -> Label<'_> {
        (P::RULES.activity)(self)
    }
}

impl<P: CommandPayload + 'static> FromPayload<P> for dyn AnyCommand {
    fn from_payload(payload: &P) -> &Self {
        payload
    }
}

/// A payload with its [`QueryRules`](super::QueryRules).
pub(crate) trait AnyQuery: Sync {
    fn limits(&self) -> Result<(), Error>;
    fn rights(&self, user: &Rights<'_>) -> Checked;
    fn parts(&self) -> usize;
    fn plan(&self) -> Plan<'_>;
    fn activity(&self) -> Label<'_>;
}

impl<P: QueryPayload> AnyQuery for P {
    fn limits(&self) -> Result<(), Error> {
        (P::RULES.limits)(self)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        (P::RULES.rights)(self, user)
    }

    fn parts(&self) -> usize {
        (P::RULES.parts)(self)
    }

    fn plan(&self) -> Plan<'_> {
        (P::RULES.plan)(self)
    }

    fn activity(&self) -> Label<'_> {
        (P::RULES.activity)(self)
    }
}

impl<P: QueryPayload + 'static> FromPayload<P> for dyn AnyQuery {
    fn from_payload(payload: &P) -> &Self {
        payload
    }
}
