//! The service `KV`: ranges, puts, deletes, transactions and compaction. The first four are all transactions.

use axum::response::Response;
use bytes::Bytes;
use common::{
    protocol::etcd::{
        Action, Answer, Branch, Content, Delete, Field, Keys, Operation, Put, Range, Reply, Test,
        Txn,
    },
    types::{Consistency, Operator},
};
use hyper::body::Incoming;
use raftnoded_base::limits::MAX_ETCD_PARTS;

use super::{
    call::{Call, mismatch},
    encoding::Message,
    messages::*,
    status::{self, Status},
};

/// A transaction, and the state that it may read if it has no writes.
pub(super) type Request = (Txn, Consistency);

pub(super) async fn range(call: Call, body: Incoming) -> Result<Response, Status> {
    let convert = |request: RangeRequest| {
        let consistency = consistency(request.serializable);
        Ok((range_of(request)?.into(), consistency))
    };
    run(call, body, convert, |it| it.response_range).await
}

pub(super) async fn put(call: Call, body: Incoming) -> Result<Response, Status> {
    let convert = |request| Ok((put_of(request)?.into(), Consistency::Linearizable));
    run(call, body, convert, |it| it.response_put).await
}

pub(super) async fn delete(call: Call, body: Incoming) -> Result<Response, Status> {
    let convert = |request| Ok((delete_of(request)?.into(), Consistency::Linearizable));
    run(call, body, convert, |it| it.response_delete_range).await
}

pub(super) async fn txn(call: Call, body: Incoming) -> Result<Response, Status> {
    run(call, body, txn_of, |it| it.response_txn).await
}

pub(super) async fn compact(call: Call, body: Incoming) -> Result<Response, Status> {
    let (CompactionRequest { revision }, _) = call.receive_plain(body).await?;
    let (reply, _) = call.write(Action::Compact(revision)).await?;
    Ok(call.done(reply.revision))
}

async fn run<M: Message, R: Message>(
    call: Call,
    body: Incoming,
    convert: fn(M) -> Result<Request, Status>,
    select: fn(ResponseOp) -> Option<R>,
) -> Result<Response, Status> {
    let ((txn, consistency), upload) = call.receive(body, convert).await?;
    let (Reply { revision, answers }, memory) = call.run(txn, consistency).await?;
    drop(upload);

    // An operation before the first change has seen the previous revision. A client that reads or watches from the
    // header of that operation relies on it.
    let first_change = answers.iter().position(changes_keys).unwrap_or(0);
    let (total, header) = (answers.len(), call.header(revision));
    let header_at = |remaining: usize| {
        let is_before_change = total - remaining <= first_change;
        header.clone().map(|header| Header {
            revision: header.revision - i64::from(is_before_change),
            ..header
        })
    };

    let response = response_of(&mut answers.into_iter(), &header_at);
    call.send(response.and_then(select).ok_or_else(mismatch)?, memory)
        .await
}

fn consistency(is_serializable: bool) -> Consistency {
    match is_serializable {
        true => Consistency::Stale { max_age: None },
        false => Consistency::Linearizable,
    }
}

fn keys_of(key: Bytes, end: Bytes) -> Result<Keys, Status> {
    match key.is_empty() {
        true => Err(status::EMPTY_KEY),
        false => Ok(Keys { key, end }),
    }
}

/// Returns the value that an enum of a message stands for.
fn nth<T: Copy>(values: &[T], number: i32) -> Option<T> {
    values.get(usize::try_from(number).ok()?).copied()
}

/// Returns a test of a number.
pub(super) fn test(field: Field, operator: Operator, number: i64) -> Test {
    Test {
        field,
        operator,
        number,
        bytes: Bytes::new(),
    }
}

fn range_of(request: RangeRequest) -> Result<Operation, Status> {
    use Field::{CreateRevision, Key, Revision, Value, Version};
    use Operator::{GreaterOrEqual, LessOrEqual};
    let keys = keys_of(request.key, request.range_end)?;
    let sort_by = nth(
        &[Key, Version, CreateRevision, Revision, Value],
        request.sort_target,
    );
    let is_descending = nth(&[false, false, true], request.sort_order);
    let (sort_by, is_descending) = sort_by.zip(is_descending).ok_or(status::INVALID_SORT)?;
    let filters = [
        test(Revision, GreaterOrEqual, request.min_mod_revision),
        test(Revision, LessOrEqual, request.max_mod_revision),
        test(CreateRevision, GreaterOrEqual, request.min_create_revision),
        test(CreateRevision, LessOrEqual, request.max_create_revision),
    ];
    Ok(Operation::Range(Range {
        keys,
        revision: request.revision.try_into().unwrap_or(0),
        limit: request.limit.try_into().unwrap_or(0),
        content: match (request.count_only, request.keys_only) {
            (true, _) => Content::Count,
            (false, true) => Content::Keys,
            (false, false) => Content::Values,
        },
        sort_by,
        is_descending,
        filters: filters.into_iter().filter(|it| it.number != 0).collect(),
    }))
}

fn put_of(request: PutRequest) -> Result<Operation, Status> {
    if request.key.is_empty() {
        return Err(status::EMPTY_KEY);
    } else if request.ignore_value && !request.value.is_empty() {
        return Err(status::VALUE_PROVIDED);
    } else if request.ignore_lease && request.lease != 0 {
        return Err(status::LEASE_PROVIDED);
    }
    Ok(Operation::Put(Put {
        key: request.key,
        value: (!request.ignore_value).then_some(request.value),
        lease: (!request.ignore_lease).then_some(request.lease),
        previous: request.prev_kv,
    }))
}

fn delete_of(request: DeleteRangeRequest) -> Result<Operation, Status> {
    Ok(Operation::Delete(Delete {
        keys: keys_of(request.key, request.range_end)?,
        previous: request.prev_kv,
    }))
}

fn comparison_of(compare: Compare) -> Result<(Keys, Test), Status> {
    use Operator::{Equal, Greater, Less, NotEqual};
    let targets = [
        (Field::Version, compare.version),
        (Field::CreateRevision, compare.create_revision),
        (Field::Revision, compare.mod_revision),
        (Field::Value, 0),
        (Field::Lease, compare.lease),
    ];
    let keys = keys_of(compare.key, compare.range_end)?;
    let operator = nth(&[Equal, Greater, Less, NotEqual], compare.result);
    let known = nth(&targets, compare.target).zip(operator);
    let ((field, number), operator) =
        known.ok_or_else(|| Status::malformed("a comparison has an unknown target or result"))?;
    let test = Test {
        bytes: compare.value,
        ..test(field, operator, number)
    };
    Ok((keys, test))
}

pub(super) fn txn_of(request: TxnRequest) -> Result<Request, Status> {
    let mut operations = request.success.iter().chain(&request.failure).peekable();
    // Comparisons cannot be serializable, so a transaction without operations is not.
    let is_serializable = operations.peek().is_some()
        && operations.all(|it| it.request_range.as_ref().is_some_and(|it| it.serializable));
    let (mut flat, mut parts) = (Vec::new(), 0);
    flatten(request, &mut flat, &mut parts)?;
    let txn = Txn(flat);
    if txn.parts() > MAX_ETCD_PARTS {
        return Err(status::TOO_MANY_OPERATIONS);
    }
    check_writes(&txn.0)?;
    Ok((txn, consistency(is_serializable)))
}

/// Appends a branch and its operations. The decoders limit the depth of this recursion.
fn flatten(
    request: TxnRequest,
    flat: &mut Vec<Operation>,
    parts: &mut usize,
) -> Result<(), Status> {
    *parts += request.compare.len() + request.success.len() + request.failure.len();
    if *parts > MAX_ETCD_PARTS {
        return Err(status::TOO_MANY_OPERATIONS);
    }

    // The branch precedes its operations. Its lengths are filled in at the end, because they include nested branches.
    let compare = request.compare.into_iter().map(comparison_of);
    let place = flat.len();
    flat.push(Operation::Branch(Branch {
        compare: compare.collect::<Result<_, _>>()?,
        then: 0,
        otherwise: 0,
    }));

    let mut lengths = [0; 2];
    for (length, operations) in lengths.iter_mut().zip([request.success, request.failure]) {
        let before = flat.len();
        for operation in operations {
            match operation {
                RequestOp {
                    request_range: Some(it),
                    ..
                } => flat.push(range_of(*it)?),
                RequestOp {
                    request_put: Some(it),
                    ..
                } => flat.push(put_of(*it)?),
                RequestOp {
                    request_delete_range: Some(it),
                    ..
                } => flat.push(delete_of(*it)?),
                RequestOp {
                    request_txn: Some(it),
                    ..
                } => flatten(*it, flat, parts)?,
                _ => return Err(Status::malformed("an operation is empty")),
            }
        }
        *length = (flat.len() - before) as u32;
    }

    if let Operation::Branch(branch) = &mut flat[place] {
        [branch.then, branch.otherwise] = lengths;
    }
    Ok(())
}

/// Refuses operations that may put a key twice, or put and delete it. The two sides of a branch exclude each other.
///
/// Like etcd, it overlooks a delete without an end. Programs use that to replace all keys.
fn check_writes(operations: &[Operation]) -> Result<(), Status> {
    // Collect each write with its `place`: the index of the outermost operation in this list that contains it. Writes
    // with the same place are left to the recursive calls.
    let (mut puts, mut deletes, mut place) = (Vec::new(), Vec::new(), 0);
    while let Some(first) = operations.get(place) {
        let mut length = 1;
        if let Operation::Branch(branch) = first {
            let (then, rest) = operations[place + 1..].split_at(branch.then as usize);
            let otherwise = &rest[..branch.otherwise as usize];
            check_writes(then)?;
            check_writes(otherwise)?;
            length += then.len() + otherwise.len();
        }

        // A list with only one outermost operation needs no further check.
        if length == operations.len() {
            return Ok(());
        }

        for operation in &operations[place..place + length] {
            match operation {
                Operation::Put(put) => puts.push((&put.key, place)),
                Operation::Delete(delete) => deletes.push((&delete.keys, place)),
                Operation::Range(_) | Operation::Branch(_) => {}
            }
        }
        place += length;
    }

    // Sort the puts by key. A run is a series of neighbors with the same place, and `ends` has the index after each run
    // but the last. A key is repeated if it ends one run and starts the next.
    puts.sort_unstable();
    let (mut ends, mut is_repeated) = (Vec::new(), false);
    for (end, pair) in (1..)
        .zip(puts.windows(2))
        .filter(|(_, it)| it[0].1 != it[1].1)
    {
        ends.push(end);
        is_repeated |= pair[0].0 == pair[1].0;
    }

    // `first..end` are the puts that a delete covers. They conflict with it unless they are all in one run that has the
    // place of the delete.
    let deletes_a_put = |&(keys, place): &(&Keys, usize)| {
        let first = puts.partition_point(|it| *it.0 < keys.key);
        let end = puts.partition_point(|it| match keys.is_one() {
            true => *it.0 <= keys.key,
            false => *it.0 < keys.end,
        });
        let next_run = ends.get(ends.partition_point(|it| *it <= first));
        first < end && (puts[first].1 != place || next_run.is_some_and(|it| *it < end))
    };

    match is_repeated || deletes.iter().any(deletes_a_put) {
        true => Err(status::DUPLICATE_KEY),
        false => Ok(()),
    }
}

fn changes_keys(answer: &Answer) -> bool {
    match answer {
        Answer::Put(_) => true,
        Answer::Deleted(page) => page.count > 0,
        Answer::Range(_) | Answer::Branch { .. } | Answer::Lease(_) | Answer::Revoked(_) => false,
    }
}

/// Returns the response for the next answer, and for those that belong to it. `header_at` gets the number of the answers
/// that remain after a response.
fn response_of(
    answers: &mut std::vec::IntoIter<Answer>,
    header_at: &dyn Fn(usize) -> Option<Header>,
) -> Option<ResponseOp> {
    let mut response = ResponseOp::default();
    let pairs = |pairs: Vec<_>| pairs.into_iter().map(KeyValue::from).collect();

    match answers.next()? {
        Answer::Range(page) => {
            response.response_range = Some(RangeResponse {
                header: header_at(answers.len()),
                kvs: pairs(page.pairs),
                more: page.has_more,
                count: page.count.cast_signed(),
            });
        }
        Answer::Put(previous) => {
            let (header, prev_kv) = (header_at(answers.len()), previous.map(KeyValue::from));
            response.response_put = Some(PutResponse { header, prev_kv });
        }
        Answer::Deleted(page) => {
            response.response_delete_range = Some(DeleteRangeResponse {
                header: header_at(answers.len()),
                deleted: page.count.cast_signed(),
                prev_kvs: pairs(page.pairs),
            });
        }
        Answer::Branch {
            holds,
            answers: own,
        } => {
            // The next `own` answers belong to this branch, including nested ones. `later` answers remain after them.
            let (later, mut responses) = (answers.len().checked_sub(own as usize)?, Vec::new());
            while answers.len() > later {
                responses.push(response_of(answers, header_at)?);
            }
            response.response_txn = Some(TxnResponse {
                header: header_at(answers.len()),
                succeeded: holds,
                responses,
            });
        }
        Answer::Lease(_) | Answer::Revoked(_) => return None,
    }

    Some(response)
}
