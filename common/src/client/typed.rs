//! Values with their [`ValueType`]. Only `raftnoded` and `raftctl` may use these methods.
//!
//! A cluster without [`Feature::ValueTypes`](crate::protocol::Feature::ValueTypes) has no types, so reads return none.

use super::Client;
use crate::{
    error::Error,
    protocol::{
        Command, Payload, ReadSteps, Run, Step, StepResult, TypedList, TypedPage, TypedPut,
        mismatch,
    },
    types::{
        Comparison, Condition, Consistency, Entry, Get, List, Moment, Operation, PutReply,
        Rejection, Target, Txn, TxnResult, ValueType,
    },
};

#[doc(hidden)]
impl Client {
    /// Stores a value. Fails with [`Error::UpgradeRequired`] if the cluster cannot store its type.
    pub async fn put_typed(&self, typed: TypedPut) -> Result<PutReply, Error> {
        <TypedPut as Payload<Command>>::reply(self.submit(&typed.into_command()).await?)
    }

    /// Stores all values or none. Returns `None` if a comparison or a condition does not hold.
    ///
    /// The only condition that a put may have is [`Condition::Absent`].
    pub async fn put_all(
        &self,
        mut compare: Vec<Comparison>,
        mut puts: Vec<TypedPut>,
    ) -> Result<Option<Vec<PutReply>>, Error> {
        if puts.iter().all(|it| it.value_type.is_none()) {
            return self.put_in_txn(compare, puts).await;
        }
        // Only a run can have types. It would continue after a failed condition.
        for TypedPut { put, .. } in &mut puts {
            debug_assert!(matches!(put.condition, None | Some(Condition::Absent)));
            compare.extend(put.condition.take().map(|_| Comparison {
                namespace: put.namespace.clone(),
                key: put.key.clone(),
                target: Target::Exists(false),
            }));
        }
        let run = Run {
            compare,
            steps: puts.into_iter().map(Step::from).collect(),
            all_or_none: true,
        };
        let results = self.request(run).await?.results;
        let replies = |all: Vec<_>| all.into_iter().map(<TypedPut as Payload<Step>>::reply);
        results.map(|all| replies(all).collect()).transpose()
    }

    /// Stores values without types. Unlike a run, a transaction is atomic at every feature level.
    async fn put_in_txn(
        &self,
        compare: Vec<Comparison>,
        puts: Vec<TypedPut>,
    ) -> Result<Option<Vec<PutReply>>, Error> {
        let txn = Txn {
            compare,
            then: puts.into_iter().map(|it| Operation::Put(it.put)).collect(),
            otherwise: Vec::new(),
        };
        let reply = match self.write(txn).await {
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => return Ok(None),
            reply => reply?,
        };
        let replies = reply.results.into_iter().map(|result| match result {
            TxnResult::Put(reply) => Ok(reply),
            _ => Err(mismatch()),
        });
        reply.succeeded.then(|| replies.collect()).transpose()
    }

    /// Reads a key like [`Get`], and the type of its value.
    pub async fn get_typed(&self, get: &Get) -> Result<(Option<Entry>, Option<ValueType>), Error> {
        // A reply is cut only after a large value, so the type comes first.
        let steps = vec![Step::GetType(get.clone()), Step::Get(get.clone())];
        let results = match self.ask(ReadSteps(steps), Consistency::Linearizable).await {
            Err(Error::UpgradeRequired { .. }) => Vec::new(),
            reply => reply?.results,
        };
        match <[StepResult; 2]>::try_from(results) {
            Ok([StepResult::Type(value_type), StepResult::Entry(Some(entry))])
                if entry.bloom.is_none() && entry.collection().is_none() =>
            {
                Ok((Some(entry), value_type))
            }
            Ok([_, StepResult::Entry(None)]) => Ok((None, None)),
            // A get assembles the value of a large hash, and rejects keys without a value.
            _ => {
                let reply = self.read(get.clone(), Consistency::Linearizable).await?;
                Ok((reply.entry, None))
            }
        }
    }

    /// Reads a page of the current state or of a past one, with the types of its values.
    pub async fn list_typed(
        &self,
        list: List,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<TypedPage, Error> {
        match self
            .ask_at(TypedList(list.clone()), moment, consistency)
            .await
        {
            Err(Error::UpgradeRequired { .. }) => {
                Ok(self.ask_at(list, moment, consistency).await?.into())
            }
            page => page,
        }
    }
}
