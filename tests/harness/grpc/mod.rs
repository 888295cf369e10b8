//! A client of etcd's gRPC API for one member, of raftnode or of etcd. It never retries.
//!
//! The client libraries for Rust need `protoc`, and cannot reach simulated members.

pub(crate) mod messages;

use std::{
    collections::BTreeSet, convert::Infallible, io, marker::PhantomData, sync::Arc, time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use common::{
    token::Token,
    transport::{self, Credentials, Socket},
    types::CreateNamespace,
};
use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::{
    HeaderMap, Request,
    body::{Frame, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::{net::TcpStream, sync::Mutex, time::timeout};
use tokio_rustls::TlsConnector;

use super::cluster::{Cluster, DEFAULT_TIMEOUT, credentials};
use messages::{Notice, Page, Range, Watch, WatchRequest};

/// The namespace of the clients whose token names none.
pub(crate) const NAMESPACE: &str = "etcd";

type Frames = UnboundedReceiver<Result<Frame<Bytes>, Infallible>>;
type Body = Either<Full<Bytes>, StreamBody<Frames>>;

/// A request.
pub(crate) trait Call: Message + Sized {
    const PATH: &str;
    type Response: Message + Default;

    /// Returns the path and the body of the call, for a table of different ones.
    fn encoded(&self) -> (&'static str, Bytes) {
        (Self::PATH, framed(&self.encode_to_vec()))
    }
}

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failed {
    /// The code and the message of the member.
    Status(u8, String),
    /// The request was not sent.
    Unsent(String),
    /// The connection broke, or the time has passed.
    Cut(String),
}

impl Failed {
    pub(crate) fn text(&self) -> &str {
        let (Self::Status(_, text) | Self::Unsent(text) | Self::Cut(text)) = self;
        text
    }
}

/// Returns a message with its prefix.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).expect("length");
    [&[0], &length.to_be_bytes()[..], message].concat().into()
}

/// Asserts that a table has each call that the daemon answers.
pub(crate) fn assert_all_calls<'a>(paths: impl Iterator<Item = &'a str>) {
    let routes = include_str!("../../../raftnoded/src/server/etcd/routes.rs").lines();
    let routes = routes.filter(|it| it.starts_with("    (\"/") && !it.contains("Instead("));
    let known: BTreeSet<_> = routes.flat_map(|it| it.split('"').nth(1)).collect();
    assert_eq!(paths.collect::<BTreeSet<_>>(), known);
}

impl Cluster {
    /// Creates the [`NAMESPACE`].
    pub(crate) async fn with_etcd(self) -> Self {
        self.create_etcd_namespace(NAMESPACE).await;
        self
    }

    pub(crate) async fn create_etcd_namespace(&self, name: &str) {
        let create = CreateNamespace {
            name: name.to_owned(),
            ..CreateNamespace::default()
        };
        let created = self.client().await.create_etcd_namespace(create).await;
        created.expect("etcd namespace");
    }

    pub(crate) fn grpc(&self, index: usize) -> Grpc {
        Grpc::new(self.address(index))
    }
}

/// Its clones share the connection. It reconnects when that is closed.
#[derive(Clone)]
pub(crate) struct Grpc {
    address: Arc<str>,
    token: Option<String>,
    tls: Option<TlsConnector>,
    timeout: Duration,
    connection: Arc<Mutex<Option<http2::SendRequest<Body>>>>,
}

impl Grpc {
    /// In a closed cluster, it has the token of an admin.
    pub(crate) fn new(address: &str) -> Self {
        let credentials = credentials(address);
        Self {
            address: address.into(),
            token: credentials
                .as_ref()
                .and_then(Credentials::token)
                .map(Token::reveal),
            tls: None,
            timeout: DEFAULT_TIMEOUT,
            connection: Arc::default(),
        }
    }

    pub(crate) fn with_token(mut self, token: Option<&Token>) -> Self {
        self.token = token.map(Token::reveal);
        self
    }

    /// Sets the TLS of a server that is no member of ours.
    pub(crate) fn with_tls(mut self, tls: Option<TlsConnector>) -> Self {
        self.tls = tls;
        self
    }

    /// Returns a clone with a separate connection.
    pub(crate) fn unshared(&self) -> Self {
        Self {
            connection: Arc::default(),
            ..self.clone()
        }
    }

    /// Sets the deadline of calls, and the longest wait for a message of a stream.
    pub(crate) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub(crate) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Failed> {
        let (path, body) = request.encoded();
        Ok(Message::decode(self.send(path, body).await?).expect("response"))
    }

    /// Sends any bytes, and returns the first message of the response.
    pub(crate) async fn send(&self, path: &str, body: Bytes) -> Result<Bytes, Failed> {
        let deadline = format!("{}m", self.timeout.as_millis());
        let call = async {
            let body = Either::Left(Full::new(body));
            let mut responses = self.start(path, ("grpc-timeout", &deadline), body).await?;
            let first = responses.next().await?;
            if !path.ends_with("/Watch") && !path.ends_with("/Observe") {
                // Otherwise the stream is reset.
                assert_eq!(responses.next().await?, None);
            }
            Ok(first.expect("a message"))
        };
        timeout(self.timeout, call).await.map_err(cut)?
    }

    /// Opens a stream that ends if the member has no leader, and sends its first request.
    pub(crate) async fn open<C: Call>(&self, first: C) -> Result<Stream<C>, Failed> {
        self.open_path(C::PATH, first.encoded().1).await
    }

    /// The same with any bytes.
    pub(crate) async fn open_path<C>(&self, path: &str, first: Bytes) -> Result<Stream<C>, Failed> {
        let (requests, frames) = mpsc::unbounded();
        let _ = requests.unbounded_send(Ok(Frame::data(first)));
        if path.ends_with("/Observe") {
            requests.close_channel();
        }
        let start = self.start(
            path,
            ("hasleader", "true"),
            Either::Right(StreamBody::new(frames)),
        );
        Ok(Stream {
            responses: timeout(self.timeout, start).await.map_err(cut)??,
            requests,
            timeout: self.timeout,
            call: PhantomData,
        })
    }

    /// Opens a stream, and waits until it has a watch.
    pub(crate) async fn watch(&self, watch: Watch) -> Result<Stream<WatchRequest>, Failed> {
        let mut stream = self.open(watch.into()).await?;
        let Notice {
            created,
            canceled,
            reason,
            ..
        } = stream.next().await?;
        assert!(created);
        if canceled {
            Err(Failed::Status(0, reason))
        } else {
            Ok(stream)
        }
    }

    /// Reads a range in pages at the revision of the first one, as Kubernetes does. Checks their counts.
    pub(crate) async fn pages(
        &self,
        mut range: Range,
        mut visit: impl FnMut(Page),
    ) -> Result<i64, Failed> {
        let mut left = None;
        loop {
            let page = self.call(range.clone()).await?;
            assert_eq!(page.count, left.unwrap_or(page.count));
            left = Some(page.count - page.pairs.len() as i64);
            assert_eq!(page.more, left != Some(0));
            if range.revision == 0 {
                range.revision = page.header.revision;
            }
            let next = page.pairs.last().map(|it| [&it.key[..], &[0]].concat());
            visit(page);
            match next.filter(|_| left != Some(0)) {
                Some(next) => range.key = next.into(),
                None => return Ok(range.revision),
            }
        }
    }

    async fn start(
        &self,
        path: &str,
        header: (&str, &str),
        body: Body,
    ) -> Result<Responses, Failed> {
        let mut connection = self.connect().await.map_err(Failed::Unsent)?;
        let mut request = Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header(header.0, header.1);
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let response = connection.send_request(request.body(body).expect("request"));
        let (head, body) = response.await.map_err(cut)?.into_parts();
        check(&head.headers)?;
        let received = BytesMut::new();
        Ok(Responses { body, received })
    }

    async fn connect(&self) -> Result<http2::SendRequest<Body>, String> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.as_ref().filter(|it| !it.is_closed()) {
            return Ok(open.clone());
        }
        let socket = self.open_socket().await;
        let socket = TokioIo::new(socket.map_err(|error| error.to_string())?);
        let handshake = http2::handshake(TokioExecutor::new(), socket).await;
        let (open, driver) = handshake.map_err(|error| error.to_string())?;
        tokio::spawn(driver);
        Ok(connection.insert(open).clone())
    }

    async fn open_socket(&self) -> io::Result<Socket> {
        let Some(tls) = &self.tls else {
            return transport::connect(&self.address, credentials(&self.address).as_ref()).await;
        };
        let socket = TcpStream::connect(&*self.address).await?;
        socket.set_nodelay(true)?;
        let stream = tls.connect(socket.peer_addr()?.ip().into(), socket).await?;
        Ok(Socket::Tls(Box::new(stream.into())))
    }
}

fn cut(error: impl std::fmt::Debug) -> Failed {
    Failed::Cut(format!("{error:?}"))
}

fn check(headers: &HeaderMap) -> Result<(), Failed> {
    let text = |name| headers.get(name).map(|it| it.to_str().expect("ASCII"));
    match text("grpc-status") {
        None | Some("0") => Ok(()),
        Some(code) => {
            let message = text("grpc-message").unwrap_or_default().to_owned();
            Err(Failed::Status(code.parse().expect("code"), message))
        }
    }
}

struct Responses {
    body: Incoming,
    received: BytesMut,
}

impl Responses {
    async fn next(&mut self) -> Result<Option<Bytes>, Failed> {
        loop {
            let length = self
                .received
                .get(1..5)
                .map(|mut it| 5 + it.get_u32() as usize);
            match length.map(|length| (length, length.saturating_sub(self.received.len()))) {
                Some((length, 0)) => {
                    return Ok(Some(self.received.split_to(length).freeze().slice(5..)));
                }
                Some((_, missing)) => self.received.reserve(missing),
                None => {}
            }
            match self
                .body
                .frame()
                .await
                .transpose()
                .map_err(cut)?
                .map(Frame::into_data)
            {
                Some(Ok(bytes)) => self.received.extend_from_slice(&bytes),
                Some(Err(trailers)) => check(trailers.trailers_ref().expect("trailers"))?,
                None => return Ok(None),
            }
        }
    }
}

/// A call with any number of requests and responses.
pub(crate) struct Stream<C> {
    requests: UnboundedSender<Result<Frame<Bytes>, Infallible>>,
    responses: Responses,
    timeout: Duration,
    call: PhantomData<C>,
}

impl<C: Call> Stream<C> {
    pub(crate) fn send(&self, request: C) {
        self.send_bytes(request.encoded().1);
    }

    pub(crate) async fn next(&mut self) -> Result<C::Response, Failed> {
        Ok(Message::decode(self.next_bytes().await?).expect("response"))
    }
}

impl<C> Stream<C> {
    pub(crate) fn send_bytes(&self, request: Bytes) {
        // The next response tells why the stream has ended.
        let _ = self.requests.unbounded_send(Ok(Frame::data(request)));
    }

    pub(crate) async fn next_bytes(&mut self) -> Result<Bytes, Failed> {
        let next = timeout(self.timeout, self.responses.next())
            .await
            .map_err(cut)?;
        next?.ok_or_else(|| cut("the stream has ended"))
    }
}
