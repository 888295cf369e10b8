//! Protection of a member against websites that its user visits.
//!
//! A browser sends the requests of any website, also to a member on the user's own machine. It names
//! the website in `Origin`, and the name that led to this address in `Host`.

use std::net::IpAddr;

use axum::http::{
    HeaderMap, HeaderValue, Method, Request, StatusCode,
    header::{HOST, ORIGIN},
    uri::Authority,
};

use super::error::Problem;

/// Rejects a write from a website without permission, and on loopback a request to any other name
/// than localhost: a website can point its own name to 127.0.0.1 (DNS rebinding).
pub(super) fn check<B>(
    request: &Request<B>,
    is_local: bool,
    origins: &[HeaderValue],
) -> Result<(), Problem> {
    let host = host(request.headers());
    if is_local
        && let Some(host) = &host
        && !is_local_name(host.host())
    {
        return Err(forbidden(format!(
            "a member on a loopback address rejects the host name {:?}; use its IP address or localhost",
            host.host()
        )));
    }
    let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    match request.headers().get(ORIGIN) {
        Some(origin) if !reads && !origins.contains(origin) && !is_same(origin, host.as_ref()) => {
            Err(forbidden(
                "the website that sent this request may not write; raftnoded --cors ORIGIN allows it",
            ))
        }
        _ => Ok(()),
    }
}

fn forbidden(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "forbidden", detail)
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    headers.get(HOST)?.to_str().ok()?.parse().ok()
}

fn is_local_name(name: &str) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || address.parse::<IpAddr>().is_ok()
}

/// Whether a page that this member served sent the request.
fn is_same(origin: &HeaderValue, host: Option<&Authority>) -> bool {
    let authority = origin.to_str().ok().and_then(|origin| {
        let (_, authority) = origin.split_once("://")?;
        authority.parse::<Authority>().ok()
    });
    authority.is_some() && authority.as_ref() == host
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(method: &str, host: &str, origin: Option<&'static str>) -> bool {
        let mut request = Request::builder().method(method).header(HOST, host);
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        let origins = [HeaderValue::from_static("https://app.example")];
        check(&request.body(()).unwrap(), true, &origins).is_ok()
    }

    #[test]
    fn a_website_cannot_write_unless_it_may() {
        let local = "localhost:7420";
        assert!(is_allowed("PUT", local, None));
        assert!(is_allowed("PUT", local, Some("https://app.example")));
        assert!(is_allowed("PUT", local, Some("http://localhost:7420")));
        for stranger in ["https://evil.example", "http://localhost:8080", "null"] {
            assert!(!is_allowed("DELETE", local, Some(stranger)), "{stranger}");
            assert!(is_allowed("GET", local, Some(stranger)), "{stranger}");
        }
    }

    #[test]
    fn a_name_that_points_to_loopback_is_rejected() {
        for host in ["127.0.0.1:7420", "localhost", "[::1]:7420"] {
            assert!(is_allowed("GET", host, None), "{host}");
        }
        for host in ["evil.example:7420", "localhost.evil.example"] {
            assert!(!is_allowed("GET", host, None), "{host}");
        }
    }
}
