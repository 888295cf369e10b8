//! Improves the error of a command with what the command line, the context or a further request tells.

use common::{Error, Rejection, types::LeaseId};

use crate::{
    cluster::MEMBER_TIMEOUT,
    invocation::Invocation,
    mistakes::{creation, grant, typo},
    output::Failure,
};

/// The hint for a namespace argument with a slash, such as `app/prod/`.
pub(super) const NAMESPACE_FIRST: &str =
    "the namespace comes first, and a key or prefix is a separate argument";

/// Converts the error that ends a command. `needs` has the keys that the command reads and writes, and `lease`
/// is the lease that it names.
pub(super) async fn improve(
    error: Error,
    needs: &[grant::Need<'_>],
    lease: Option<LeaseId>,
    invocation: &Invocation,
) -> Failure {
    if let Some(failure) = grant::explain_foreign_lease(&error, lease.as_slice()) {
        return failure;
    }

    // `better` yields a more helpful failure, or `None` if there is no advice.
    let better = async {
        match &error {
            Error::Rejected(Rejection::NamespaceNotFound { namespace }) => {
                let client = invocation.connect().await.ok()?;
                let similar = typo::similar_namespace(namespace, &client).await?;
                let hint = format!("did you mean {similar:?}?");
                Some(Failure::Api(error.clone()).with_other_hint(&hint))
            }
            Error::RevisionUnavailable { .. } => {
                creation::explain(&error, &invocation.client()).await
            }
            Error::Forbidden { .. } => grant::explain(&error, needs, &invocation.client()).await,
            Error::Unreachable { .. } => {
                let name = &invocation.context.as_ref()?.name;
                let message = format!("in the context {name:?}, {error}");
                Some(Failure::Api(error.clone()).with_message(message).with_hint(
                    "check that raftnoded is running there; for another cluster, see `raftctl context ls`, \
                     or use --endpoints HOST:PORT",
                ))
            }
            _ => None,
        }
    };

    // Advice may need further requests. Return the original error if they take too long.
    let better = tokio::time::timeout(MEMBER_TIMEOUT, better).await;
    better.ok().flatten().unwrap_or_else(|| error.into())
}
