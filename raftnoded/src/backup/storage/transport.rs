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
use quick_xml::{Reader, Writer, events::Event};
use serde::Deserialize;

use crate::backup::{is_cluster, log::LogFile, parse_file_name};

/// The elements of a listing that stand for an object or a folder: two of S3 and Google, and two of Azure.
const ITEMS: [&[u8]; 4] = [b"Contents", b"CommonPrefixes", b"Blob", b"BlobPrefix"];

/// An object or a folder in a listing.
#[derive(Deserialize)]
struct Item {
    #[serde(alias = "Key", alias = "Prefix", alias = "Name")]
    path: String,
}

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
        let body = match is_listing && head.status.is_success() {
            true => only_backups(&String::from_utf8_lossy(&body))
                .map_err(|error| HttpError::new(HttpErrorKind::Decode, error))?
                .into(),
            false => body,
        };
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Removes all other objects and folders from a page of a listing.
fn only_backups(page: &str) -> quick_xml::Result<Vec<u8>> {
    let (mut reader, mut kept) = (Reader::from_str(page), Writer::new(Vec::new()));
    loop {
        match reader.read_event()? {
            Event::Eof => return Ok(kept.into_inner()),
            Event::Start(tag) if ITEMS.contains(&tag.name().as_ref()) => {
                let content = reader.read_text(tag.name())?.decode()?;
                let name = String::from_utf8_lossy(tag.name().into_inner());
                let text = format!("<{name}>{content}</{name}>");
                let item = quick_xml::de::from_str::<Item>(&text);
                if item.is_ok_and(|item| is_backup(&item.path)) {
                    kept.get_mut().extend(text.as_bytes());
                }
            }
            event => kept.write_event(event)?,
        }
    }
}

/// Returns whether a name is a valid path of a backup, a log file, or the folder of a cluster.
fn is_backup(path: &str) -> bool {
    let folder = path.strip_suffix('/');
    let path = folder.unwrap_or(path);
    let name = path.rsplit('/').next().unwrap_or_default();
    let has_our_name = match folder {
        Some(_) => is_cluster(name),
        None => parse_file_name(name, 0).is_some() || LogFile::parse(name, 0).is_some(),
    };

    has_our_name && Path::parse(path).is_ok_and(|parsed| parsed.as_ref() == path)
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
        for (item, field) in [
            ("Contents", "Key"),
            ("CommonPrefixes", "Prefix"),
            ("Blob", "Name"),
            ("BlobPrefix", "Name"),
        ] {
            let page = |names: &[String]| {
                let object =
                    |name| format!("<{item}><{field}>{name}</{field}><Size>1</Size></{item}>");
                let objects: String = names.iter().map(object).collect();
                format!("<Page>{objects}<Next>token</Next></Page>")
            };
            let all = [&others[..], &backups, &others].concat();

            // Azure begins with a byte order mark.
            for start in ["", "\u{feff}"] {
                let kept = only_backups(&format!("{start}{}", page(&all))).unwrap();
                assert_eq!(String::from_utf8(kept).unwrap(), page(&backups));
            }
        }
    }
}
