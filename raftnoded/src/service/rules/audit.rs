//! What the audit log says about a request.

/// The content of the audit lines of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Audit {
    pub(crate) action: &'static str,
    pub(crate) subject: String,
    /// Whether a file gets a line before the request runs.
    pub(crate) is_announced: bool,
}

impl Audit {
    /// Audits a change before and after it. If the first line cannot be written, the change is rejected.
    pub(crate) fn before(action: &'static str, subject: impl ToString) -> Self {
        Self {
            is_announced: true,
            ..Self::after(action, subject)
        }
    }

    /// Audits only the result, so that the request works on a full disk.
    pub(crate) fn after(action: &'static str, subject: impl ToString) -> Self {
        Self {
            action,
            subject: subject.to_string(),
            is_announced: false,
        }
    }
}
