//! The HTTP client of cloud storage. It makes up for two limits of `object_store`:
//!
//! - Its time for retries starts with the first attempt, so a request that times out may get no other.
//! - It rejects a whole page of a listing if one name is not a valid path, such as `a//b`.
//!
//! A request is already signed when it gets here, so nothing may change it.

use std::time::Duration;

use async_trait::async_trait;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
    path::Path,
};

use crate::backup::{is_cluster, log::LogFile, parse_file_name};

/// How the listings of S3 and Google, and those of Azure, mark an object or a folder, and its name.
const TAGS: [[&str; 4]; 4] = [
    ["<Contents>", "</Contents>", "<Key>", "</Key>"],
    ["<Blob>", "</Blob>", "<Name>", "</Name>"],
    [
        "<CommonPrefixes>",
        "</CommonPrefixes>",
        "<Prefix>",
        "</Prefix>",
    ],
    ["<BlobPrefix>", "</BlobPrefix>", "<Name>", "</Name>"],
];

#[derive(Debug)]
pub(super) struct Connector {
    /// How long a download may be silent.
    pub(super) stall_timeout: Option<Duration>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        let writes = connector.connect(options)?;
        // The storage is silent during an upload, so only reads have this timeout.
        let reads = match self.stall_timeout {
            Some(timeout) => connector.connect(&options.clone().with_read_timeout(timeout))?,
            None => writes.clone(),
        };
        Ok(HttpClient::new(Transport { reads, writes }))
    }
}

#[derive(Debug)]
struct Transport {
    reads: HttpClient,
    writes: HttpClient,
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let may_repeat = request.method().is_idempotent();
        match self.attempt(request.clone()).await {
            Err(error) if may_repeat && error.kind() == HttpErrorKind::Timeout => {
                self.attempt(request).await
            }
            result => result,
        }
    }
}

impl Transport {
    /// Sends a request. A read includes its body, which is at most one part of a backup.
    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !request.method().is_safe() {
            return self.writes.execute(request).await;
        }
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_listing = query.any(|pair| pair == "list-type=2" || pair == "comp=list");
        let (head, body) = self.reads.execute(request).await?.into_parts();
        let body = body.bytes().await.map_err(|error| match error.kind() {
            HttpErrorKind::Timeout => error,
            // `object_store` repeats a request after this kind.
            _ => HttpError::new(HttpErrorKind::Interrupted, error),
        })?;
        let body = match is_listing {
            true => only_backups(&String::from_utf8_lossy(&body)).into(),
            false => body,
        };
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Removes all other objects and folders from a page of a listing.
fn only_backups(page: &str) -> String {
    let pass = |page: String, tags| filter(&page, tags);
    TAGS.into_iter().fold(page.to_owned(), pass)
}

/// Removes the items with these tags, unless they belong to a backup. XML escapes `<`, so no name contains a tag.
fn filter(page: &str, [open, close, before, after]: [&str; 4]) -> String {
    let (mut kept, mut rest) = (String::new(), page);
    while let Some((text, from_object)) = rest.split_once(open)
        && let Some((object, next)) = from_object.split_once(close)
    {
        kept.push_str(text);
        let name = object.split_once(before);
        let name = name.and_then(|(_, name)| name.split_once(after));
        if name.is_some_and(|(name, _)| is_backup(name)) {
            kept.extend([open, object, close]);
        }
        rest = next;
    }
    kept + rest
}

/// Returns whether the XML text of a name is a valid path of a backup, a log file, or the folder of a cluster.
fn is_backup(path: &str) -> bool {
    let is_printable = |reference: &str| {
        let (number, _) = reference.split_once(';')?;
        let number = match number.strip_prefix('x') {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => number.parse(),
        };
        char::from_u32(number.ok()?).filter(|it| !it.is_control())
    };
    let mut references = path.split("&#").skip(1);

    let folder = path.strip_suffix('/');
    let path = folder.unwrap_or(path);
    let name = path.rsplit('/').next().unwrap_or_default();
    let has_our_name = match folder {
        Some(_) => is_cluster(name),
        None => parse_file_name(name, 0).is_some() || LogFile::parse(name, 0).is_some(),
    };

    has_our_name
        && references.all(|reference| is_printable(reference).is_some())
        && Path::parse(path).is_ok_and(|parsed| parsed.as_ref() == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_keeps_only_backups() {
        let name = "20260101T030000Z-r7-n1.snap";
        let backups = ["", "a/", "ü~%/", "it&#39;s/"].map(|folder| format!("{folder}{name}"));
        let folders = ["/", "a//", "a/../", "a\n/", "a&#x1;/", "a&#10;/"];
        let mut others = folders.map(|folder| format!("{folder}{name}")).to_vec();
        others.extend([format!("a/{name}/"), "a//monday.sql".to_owned()]);
        for [open, close, before, after] in TAGS {
            let page = |names: &[String]| {
                let object = |name| format!("{open}{before}{name}{after}<Size>1</Size>{close}");
                let objects: String = names.iter().map(object).collect();
                format!("<Page>{objects}<Next>token</Next></Page>")
            };
            let all = [&others[..], &backups, &others].concat();
            assert_eq!(only_backups(&page(&all)), page(&backups));
        }
    }
}
