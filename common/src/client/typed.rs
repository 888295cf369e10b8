//! Values with their [`ValueType`]. Only `raftnoded` and `raftctl` may use these methods.

use super::Client;
use crate::{
    error::Error,
    protocol::{
        Command, Payload, ReadSteps, ReportedWrite, Run, Step, StepResult, TypedList, TypedPage,
        TypedPut, WholeList, WholePage, WriteReport,
    },
    types::{
        Comparison, Condition, Consistency, Delete, Entry, Get, List, Moment, Operation, PutReply,
        Rejection, Revision, Target, Txn, TxnResult, ValueType,
    },
};

#[doc(hidden)]
impl Client {
    /// Stores a value with its type.
    pub async fn put_typed(&self, typed: TypedPut) -> Result<PutReply, Error> {
        <TypedPut as Payload<Command>>::reply(self.apply(&typed.into_command()).await?)
    }

    /// Writes, and returns what the write has replaced.
    ///
    /// The report has only the results if the cluster is not upgraded yet, which then gets the plain write. The same
    /// holds for a large change that outlasts its request.
    pub async fn write_reported(&self, write: ReportedWrite) -> Result<WriteReport, Error> {
        let outcome = match self.apply(&Box::new(write.clone()).into()).await {
            Err(Error::UpgradeRequired { .. }) => self.apply(&write.into_plain()).await,
            outcome => outcome,
        };
        outcome?.try_into()
    }

    /// Stores all values or none. Returns `None` if a comparison or a condition does not hold.
    ///
    /// The only condition that a put may have is [`Condition::Absent`].
    pub async fn put_all(
        &self,
        compare: Vec<Comparison>,
        puts: Vec<TypedPut>,
    ) -> Result<Option<Vec<PutReply>>, Error> {
        let changed = self.change_all(compare, None, puts).await?;
        Ok(changed.map(|(_, replies)| replies))
    }

    /// Like [`Client::put_all`], but deletes keys first. Also returns the revision.
    pub async fn change_all(
        &self,
        mut compare: Vec<Comparison>,
        delete: Option<Delete>,
        mut puts: Vec<TypedPut>,
    ) -> Result<Option<(Revision, Vec<PutReply>)>, Error> {
        if puts.iter().all(|it| it.value_type.is_none()) {
            return self.change_in_txn(compare, delete, puts).await;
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
        let delete = delete.map(Step::Delete).into_iter();
        let run = Run {
            compare,
            steps: delete.chain(puts.into_iter().map(Step::from)).collect(),
            all_or_none: true,
        };
        let reply = self.write(run).await?;
        let Some(results) = reply.results else {
            return Ok(None);
        };
        let puts = results
            .into_iter()
            .filter(|it| !matches!(it, StepResult::Deleted(_)));
        let replies: Result<_, _> = puts.map(<TypedPut as Payload<Step>>::reply).collect();
        Ok(Some((reply.revision, replies?)))
    }

    /// Stores values without types. Unlike a run, a transaction fails as a whole after any rejection.
    async fn change_in_txn(
        &self,
        compare: Vec<Comparison>,
        delete: Option<Delete>,
        puts: Vec<TypedPut>,
    ) -> Result<Option<(Revision, Vec<PutReply>)>, Error> {
        let puts = puts.into_iter().map(|it| Operation::Put(it.put));
        let txn = Txn {
            compare,
            then: delete
                .map(Operation::Delete)
                .into_iter()
                .chain(puts)
                .collect(),
            otherwise: Vec::new(),
        };
        let reply = match self.write(txn).await {
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => return Ok(None),
            reply => reply?,
        };
        let replies = reply.results.into_iter().filter_map(|result| match result {
            TxnResult::Put(reply) => Some(reply),
            _ => None,
        });
        Ok(reply.succeeded.then(|| (reply.revision, replies.collect())))
    }

    /// Reads a key like [`Get`], and the type of its value.
    pub async fn get_typed(&self, get: &Get) -> Result<(Option<Entry>, Option<ValueType>), Error> {
        // A reply is cut only after a large value, so the type comes first.
        let steps = vec![Step::GetType(get.clone()), Step::Get(get.clone())];
        let reply = self
            .read(ReadSteps(steps), Consistency::Linearizable)
            .await?;
        match <[StepResult; 2]>::try_from(reply.results) {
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
        self.ask_at(TypedList(list), moment, consistency).await
    }

    /// Like [`Client::list_typed`], with the elements of short collections. A past state has none.
    pub async fn list_whole(&self, list: List, moment: Option<Moment>) -> Result<WholePage, Error> {
        let consistency = Consistency::Linearizable;
        match moment {
            None => self.read(WholeList(list), consistency).await,
            Some(_) => Ok(self.list_typed(list, moment, consistency).await?.into()),
        }
    }
}
