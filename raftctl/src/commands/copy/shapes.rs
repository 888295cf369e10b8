//! Notes the lists and maps of imported settings that lose or gain a key, as `put` and `del` do.

use common::types::Revision;

use super::{Job, survey::Survey};
use crate::operations::types::lookout::{Change, Lookout};

/// The changes in each namespace.
pub(super) struct Shapes(Vec<(Lookout, Vec<Change>)>);

impl Shapes {
    /// Reads the surroundings of the keys, before they are written.
    pub(super) async fn look_out(survey: &Survey, job: &Job<'_>) -> Self {
        let (from, to) = (&job.route.from, &job.route.to);
        let deleted = match job.route.is_prefix {
            _ if !job.is_move() || job.route.is_nested() => None,
            true => Change::folder(&from.name),
            false => Some(from.name.clone()),
        };
        let created = (!job.route.is_prefix && survey.is_vacant).then(|| to.name.clone());
        let deleted = deleted.map(|key| (&from.namespace, key.clone(), Change::Deleted(key)));
        let created = created.map(|key| (&to.namespace, key.clone(), Change::Created(key)));
        let all = Vec::from_iter(deleted.into_iter().chain(created));
        let mut lookouts = Vec::new();
        for group in all.chunk_by(|a, b| a.0 == b.0) {
            let (keys, changes): (Vec<_>, Vec<_>) =
                group.iter().map(|it| (it.1.clone(), it.2.clone())).unzip();
            let lookout = job.invocation.look_out(&job.impatient, group[0].0, &keys);
            lookouts.extend(lookout.await.map(|lookout| (lookout, changes)));
        }
        Self(lookouts)
    }

    /// Prints the changes of shapes, after all keys were written.
    pub(super) async fn report(self, revision: Revision, job: &Job<'_>) {
        for (lookout, changes) in self.0 {
            // A remedy knows only one side of a move, so it might delete the only copy.
            for notice in lookout.notices(revision, &changes).await {
                job.output().remark(&notice.text);
            }
        }
    }
}
