//! An HTTP client for one member.

use bytes::{Bytes, BytesMut};
use common::transport::{self, Credentials};
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, Response,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    header::{AUTHORIZATION, HOST},
};
use hyper_util::rt::TokioIo;
use serde_json::Value;

use super::credentials;

/// Why there is no response.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request was not sent.
    Unsent(String),
    /// The connection broke after the request was sent.
    Cut(String),
}

/// Reconnects when the connection is closed.
pub(crate) struct Http {
    address: String,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl Http {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            connection: None,
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Closes the connection.
    pub(crate) fn close(&mut self) {
        self.connection = None;
    }

    /// Sends a request and reads its response.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, Failure> {
        let response = self.start(method, path, headers, body.into()).await?;
        let (parts, body) = response.into_parts();
        match body.collect().await {
            Ok(body) => Ok(Response::from_parts(parts, body.to_bytes())),
            Err(error) => {
                self.close();
                Err(Failure::Cut(error.to_string()))
            }
        }
    }

    /// Opens a stream of server-sent events.
    pub(crate) async fn events(
        &mut self,
        path: &str,
        last_id: Option<&str>,
    ) -> Result<Response<Events>, Failure> {
        let mut headers = vec![("accept", "text/event-stream")];
        headers.extend(last_id.map(|id| ("last-event-id", id)));
        let response = self.start(Method::GET, path, &headers, Bytes::new()).await;
        // The stream takes the connection.
        self.connection = None;
        Ok(response?.map(|body| Events {
            body,
            received: BytesMut::new(),
        }))
    }

    /// Sends a request, and returns its response before the body.
    pub(crate) async fn start(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let host = self.address.parse().expect("address");
        let credentials = credentials(&self.address);
        let token = credentials.as_ref().and_then(Credentials::token);
        let connection = self.connection().await.map_err(Failure::Unsent)?;
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut request = request.body(Full::new(body)).expect("valid request");
        request.headers_mut().insert(HOST, host);
        if let Some(token) = token {
            let token = format!("Bearer {}", token.reveal());
            let token = token.parse().expect("header");
            request.headers_mut().entry(AUTHORIZATION).or_insert(token);
        }
        let response = connection.try_send_request(request).await;
        response.map_err(|error| {
            self.connection = None;
            match error.message() {
                Some(_) => Failure::Unsent(error.error().to_string()),
                None => Failure::Cut(error.error().to_string()),
            }
        })
    }

    async fn connection(&mut self) -> Result<&mut SendRequest<Full<Bytes>>, String> {
        let mut connection = self.connection.take();
        if let Some(open) = &mut connection
            && open.ready().await.is_err()
        {
            connection = None;
        }
        let open = match connection {
            Some(open) => open,
            None => {
                let credentials = credentials(&self.address);
                let socket = transport::connect(&self.address, credentials.as_ref()).await;
                let socket = socket.map_err(|error| error.to_string())?;
                let (open, driver) = http1::handshake(TokioIo::new(socket))
                    .await
                    .map_err(|error| error.to_string())?;
                tokio::spawn(driver);
                open
            }
        };
        Ok(self.connection.insert(open))
    }
}

/// A stream of server-sent events.
pub(crate) struct Events {
    body: Incoming,
    received: BytesMut,
}

/// A server-sent event.
#[derive(Debug, Default)]
pub(crate) struct ServerEvent {
    pub(crate) id: Option<String>,
    pub(crate) name: String,
    /// Null for an event that only has an id.
    pub(crate) data: Value,
}

impl Events {
    /// Returns the next event, or `None` at the end of the stream. Fails if the connection breaks.
    pub(crate) async fn next(&mut self) -> Result<Option<ServerEvent>, hyper::Error> {
        loop {
            let end = self.received.windows(2).position(|two| two == b"\n\n");
            if let Some(end) = end {
                let event = self.received.split_to(end + 2);
                return Ok(Some(ServerEvent::parse(&event)));
            }
            let Some(frame) = self.body.frame().await.transpose()? else {
                return Ok(None);
            };
            self.received
                .extend_from_slice(frame.data_ref().expect("frame of data"));
        }
    }
}

impl ServerEvent {
    fn parse(text: &[u8]) -> Self {
        let mut event = Self::default();
        let text = std::str::from_utf8(text).expect("UTF-8");
        for line in text.lines() {
            match line.split_once(": ") {
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("event", name)) => name.clone_into(&mut event.name),
                Some(("data", data)) => {
                    event.data = serde_json::from_str(data).expect("JSON");
                }
                _ => {}
            }
        }
        event
    }
}
