//! HTTP requests with curl.

use std::{
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use serde_json::Value;

use crate::harness::{assert_not_simulated, cluster::Cluster};

/// A response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Panics unless the response has this status.
    pub(crate) fn expect(self, status: u16) -> Self {
        let body = String::from_utf8_lossy(&self.body);
        assert_eq!(self.status, status, "{}{body}", self.head);
        self
    }

    /// Panics unless the request failed with this status and code. Returns the error.
    pub(crate) fn fails(self, status: u16, code: &str) -> Value {
        let failed = self.expect(status);
        let kind = failed.header("content-type");
        assert_eq!(kind, Some("application/problem+json"), "{}", failed.head);
        let problem = failed.json();
        assert_eq!(problem["code"], code, "{problem}");
        problem
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON body")
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let headers = self.head.lines().filter_map(|line| line.split_once(": "));
        let mut headers = headers.filter(|(found, _)| found.eq_ignore_ascii_case(name));
        headers.next().map(|(_, value)| value)
    }
}

/// Runs curl. Returns `None` if there was no response.
pub(crate) fn curl(arguments: &[&str]) -> Option<Response> {
    assert_not_simulated();
    let output = Command::new("curl")
        .args(["--silent", "--include", "--path-as-is", "--max-time", "60"])
        .args(arguments)
        .output()
        .expect("curl is installed");
    if !output.status.success() {
        return None;
    }
    let mut rest = &output.stdout[..];
    loop {
        let end = rest.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let (head, body) = rest.split_at(end.expect("head") + 4);
        let head = String::from_utf8(head.to_vec()).expect("head in ASCII");
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let status = status.expect("status");
        // "100 Continue" comes before the response.
        if status != 100 {
            let body = body.to_vec();
            return Some(Response { status, head, body });
        }
        rest = body;
    }
}

/// Sends each request to the next member.
pub(crate) struct Http {
    addresses: Vec<String>,
    turn: AtomicUsize,
}

impl Http {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let members = cluster.members().iter();
        Self {
            addresses: members.map(|member| member.client().to_owned()).collect(),
            turn: AtomicUsize::new(0),
        }
    }

    pub(crate) fn send(&self, method: &str, path: &str, arguments: &[&str]) -> Response {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let url = format!(
            "http://{}{path}",
            self.addresses[turn % self.addresses.len()]
        );
        let response = curl(&[&["-X", method, &url], arguments].concat());
        response.unwrap_or_else(|| panic!("no response to {method} {path}"))
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.send("GET", path, &[])
    }
}
