//! Headers that change the meaning of a request in a way that no route supports.

use axum::http::{
    HeaderMap, HeaderName, StatusCode,
    header::{CONTENT_ENCODING, CONTENT_RANGE, TRANSFER_ENCODING},
};

use crate::server::http::error::Problem;

const METHOD_OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");

/// Rejects a write that has such a header. Ignoring the header could store something that the client did not mean.
pub(super) fn check(headers: &HeaderMap) -> Result<(), Problem> {
    // RFC 9110, section 14.5.
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::invalid(
            "Content-Range is not supported; send the whole value",
        ));
    }

    // RFC 9110, section 8.4. Many programs name their character set here, which changes no byte.
    if has_unknown_coding(
        headers,
        CONTENT_ENCODING,
        &["identity", "utf-8", "utf8", "us-ascii", "iso-8859-1"],
    ) {
        return Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "unsupported_encoding",
            "Content-Encoding is not supported; without this header, a value is stored byte for byte",
        ));
    }

    // RFC 9112, section 6.1.
    if has_unknown_coding(headers, TRANSFER_ENCODING, &["chunked"]) {
        return Err(Problem::new(
            StatusCode::NOT_IMPLEMENTED,
            "unsupported_encoding",
            "the only supported Transfer-Encoding is chunked",
        ));
    }

    if headers.contains_key(METHOD_OVERRIDE) {
        return Err(Problem::invalid(
            "X-HTTP-Method-Override is not supported; use the method itself",
        ));
    }
    Ok(())
}

/// Returns whether a header lists a coding that is not among the `known` ones, in any case of letters.
fn has_unknown_coding(headers: &HeaderMap, name: HeaderName, known: &[&str]) -> bool {
    let is_known = |coding: &[u8]| {
        known
            .iter()
            .any(|other| coding.eq_ignore_ascii_case(other.as_bytes()))
    };
    !list(headers, name).all(is_known)
}

/// Returns the items in all lines of a header. Commas separate them.
pub(in crate::server::http) fn list(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    let items = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items
        .map(<[u8]>::trim_ascii)
        .filter(|item| !item.is_empty())
}
