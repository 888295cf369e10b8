//! `/v1/txn`: transactions.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse, Response},
};
use common::{
    json::{Transaction, TxnReply},
    types::{Operation, Txn},
};
use raftnoded_base::limits::MAX_REPLY;

use super::{
    Gateway,
    error::Problem,
    openapi::{IdempotencyKey, TransactionDocument},
    request::{CommonOptions, Document, NoOptions, Write, reserve},
    response::{self, attach},
};
use crate::service::budget::{Account, Purpose, size};

/// Run a transaction
///
/// If all conditions in `compare` hold, the operations in `then` run, otherwise those in `else`.
/// All changes happen together or not at all.
#[utoipa::path(
    post,
    path = "/v1/txn",
    tag = "transactions",
    params(CommonOptions, IdempotencyKey),
    request_body = TransactionDocument,
    responses((status = 200, description = "What the transaction did", body = TxnReply))
)]
pub(super) async fn run(
    State(gateway): State<Arc<Gateway>>,
    Write { steps, .. }: Write<NoOptions>,
    Extension(account): Extension<Account>,
    Document(document, _upload): Document,
) -> Result<Response, Problem> {
    let parsed = account.compute(document.len(), move || Transaction::parse(&document));
    let parsed = parsed.await?;
    let txn = parsed.map_err(|it| Problem::invalid(it.to_string()))?.txn;
    let largest = gateway.service.bounds().max_value_bytes;
    let most = returned_values(&txn).saturating_mul(largest);
    let mut results = reserve(&account, Purpose::Results, most.min(MAX_REPLY as usize)).await?;
    let reply = steps.main().write(txn.clone()).await?;
    // The response repeats the keys.
    let size = size::encoded(&reply) + size::encoded(&txn);
    results.shrink(size);
    let encode = move || Json(TxnReply::new(&txn, &reply)).into_response();
    let (response, reserved) = response::encode(&account, size, encode).await?;
    Ok(attach(reserved, response))
}

/// Returns how many values a transaction can return.
fn returned_values(txn: &Txn) -> usize {
    let values = |operation: &Operation| match operation {
        Operation::Get(_) => 1,
        Operation::Put(put) => usize::from(put.previous),
        Operation::Delete(delete) => usize::from(delete.previous) * delete.keys.len(),
        Operation::DeletePrefix(_) => 0,
    };
    txn.operations().map(values).sum()
}
