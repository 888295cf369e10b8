//! The service `Watch`: one stream with any number of watches.

use std::collections::{HashMap, VecDeque};

use axum::response::Response;
use bytes::Bytes;
use common::{
    Error,
    protocol::etcd::Keys,
    types::{EventKind, Revision},
};
use futures::stream;
use hyper::body::Incoming;
use prost::Message;
use raftnoded_state::state_machine;

use super::{
    call::Call,
    connection::Charge,
    encoding::{Encoding, append_merged, keeping},
    messages::*,
    requests::Requests,
    status::{self, Status},
};
use crate::service::{
    budget::Reserved,
    etcd::{Update, WatchId, WatchOptions, Watches},
};

/// The id in a response for all watches, or for none.
const NO_WATCH: WatchId = -1;

/// The memory of a watch without its keys.
const WATCH_BYTES: usize = 640;

/// The size at which a response is complete. Many clients accept no more than 4 MiB.
const RESPONSE_BYTES: usize = 1 << 20;

/// Responses of gRPC are joined while they have fewer bytes. Each write to a stream costs more than an event.
const JOINED_BYTES: usize = 8 << 10;

const NO_PUT: i32 = 0;
const NO_DELETE: i32 = 1;

/// How a watch gets its events.
#[derive(Clone, Copy)]
struct Form {
    previous: bool,
    /// Whether the client joins the responses for a large revision.
    takes_fragments: bool,
}

struct Stream {
    call: Call,
    /// `None` after the last one. The watches continue.
    requests: Option<Requests>,
    watches: Watches,
    open: HashMap<WatchId, (Form, Charge)>,
    next_id: WatchId,
    responses: VecDeque<Bytes>,
    _memory: Charge,
}

pub(super) async fn watch(call: Call, body: Incoming) -> Result<Response, Status> {
    // A watch would start in the past, and a client of JSON needs the error in the status of the response.
    call.service().fitness().fit().await;
    let (waiting, encoding) = (call.waiting.clone(), call.encoding);
    // Boxed, because the stream moves it for each response.
    let state = Box::new(Stream {
        _memory: call.charge_stream(0)?,
        requests: Some(call.requests(body)),
        watches: call.watches()?,
        open: HashMap::new(),
        next_id: 0,
        responses: VecDeque::new(),
        call,
    });
    Ok(waiting.stream(
        encoding,
        None,
        stream::try_unfold(state, |mut state| async {
            Ok(Some((state.next().await?, state)))
        }),
    ))
}

impl Stream {
    async fn next(&mut self) -> Result<Bytes, Status> {
        // Some clients of JSON expect one response in each chunk.
        let (may_join, mut joined) = (self.call.encoding == Encoding::Grpc, Vec::new());
        loop {
            let fits = |it: &&Bytes| may_join && joined.len() + it.len() <= JOINED_BYTES;
            if let Some(response) = self.responses.front().filter(fits) {
                joined.extend_from_slice(response);
                self.responses.pop_front();
                continue;
            }
            if self.responses.is_empty()
                && let Some(update) = self.watches.next().await?
            {
                self.tell(update).await?;
                continue;
            }
            if !joined.is_empty() {
                return Ok(joined.into());
            }
            if let Some(response) = self.responses.pop_front() {
                return Ok(response);
            }
            let requested = async { self.requests.as_mut()?.next().await.transpose() };
            tokio::select! {
                Some(request) = requested => self.answer(request?).await?,
                () = self.watches.wait() => {}
            }
        }
    }

    fn send(&mut self, revision: Revision, response: WatchResponse) {
        let header = self.call.header(revision);
        let response = WatchResponse { header, ..response };
        let encoded = self.call.encoding.encode(&response, true);
        self.responses.push_back(encoded.into());
    }

    fn send_latest(&mut self, response: WatchResponse) {
        self.send(self.call.service().etcd_revision(), response);
    }

    async fn answer(&mut self, request: WatchRequest) -> Result<(), Status> {
        self.call.connection.peer.visit.count(1);
        if let Some(create) = request.create_request {
            // Boxed to keep the future of each stream small.
            if let Err(cancel_reason) = Box::pin(self.create(create)).await? {
                self.send_latest(WatchResponse {
                    watch_id: NO_WATCH,
                    created: true,
                    canceled: true,
                    cancel_reason,
                    ..WatchResponse::default()
                });
            }
        } else if let Some(WatchCancelRequest { watch_id }) = request.cancel_request {
            self.watches.remove(watch_id);
            self.cancel(watch_id, WatchResponse::default());
        } else if request.progress_request.is_some() {
            self.watches.request_progress();
        }
        Ok(())
    }

    /// Creates a watch, or returns why not. An error ends the stream.
    async fn create(&mut self, create: WatchCreateRequest) -> Result<Result<(), String>, Status> {
        // Copy the keys, so that they do not keep the buffer of their request in memory.
        let [key, end] = [create.key, create.range_end].map(|it| Bytes::copy_from_slice(&it));
        let key = if key.is_empty() { Keys::OPEN } else { key };
        let keys = Keys { key, end };

        // Refuse a negative start, an empty range, and an id that is reserved or in use.
        let Ok(start) = create.start_revision.try_into() else {
            return Ok(Err(status::COMPACTED.message.into()));
        };
        if !keys.is_one() && !keys.is_open() && keys.key >= keys.end {
            return Ok(Err("mvcc: watcher range is empty".to_owned()));
        }
        if create.watch_id == NO_WATCH
            || (create.watch_id != 0 && self.open.contains_key(&create.watch_id))
        {
            return Ok(Err(
                "mvcc: duplicate watch ID provided on the WatchStream".to_owned()
            ));
        }

        let size = WATCH_BYTES + 2 * keys.key.len() + keys.end.len();
        let memory = match self.call.connection.charge(size) {
            Ok(memory) => memory,
            Err(status) => return Ok(Err(reason_of(&status))),
        };

        // The id 0 leaves the choice to the member.
        let watch_id = match create.watch_id {
            0 => self.unused_id(),
            chosen => chosen,
        };
        let options = WatchOptions {
            keys,
            start,
            previous: create.prev_kv,
            skips_puts: create.filters.contains(&NO_PUT),
            skips_deletes: create.filters.contains(&NO_DELETE),
            wants_progress: create.progress_notify,
        };
        let revision = match self.watches.add(watch_id, options).await {
            Err(error @ Error::Forbidden { .. }) => return Ok(Err(reason_of(&error.into()))),
            added => added?,
        };

        let form = Form {
            previous: create.prev_kv,
            takes_fragments: create.fragment,
        };
        self.open.insert(watch_id, (form, memory));
        let response = WatchResponse {
            watch_id,
            created: true,
            ..WatchResponse::default()
        };
        self.send(revision, response);
        Ok(Ok(()))
    }

    fn unused_id(&mut self) -> WatchId {
        while self.open.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Tells the client that a watch has ended, if it was open.
    fn cancel(&mut self, watch_id: WatchId, reason: WatchResponse) {
        if self.open.remove(&watch_id).is_some() {
            self.send_latest(WatchResponse {
                watch_id,
                canceled: true,
                ..reason
            });
        }
    }

    async fn tell(&mut self, update: Update) -> Result<(), Status> {
        let mut response = WatchResponse::default();

        match update {
            Update::Progress { id, revision } => {
                response.watch_id = id.unwrap_or(NO_WATCH);
                self.send(revision, response);
            }
            Update::Ended { id, error } => {
                match error {
                    Error::Compacted { oldest } => response.compact_revision = oldest.cast_signed(),
                    error => response.cancel_reason = reason_of(&error.into()),
                }
                self.cancel(id, response);
            }
            Update::Events {
                id,
                twins,
                revision,
                events,
                memory,
            } => {
                let Some(&(form, _)) = self.open.get(&id) else {
                    return Ok(());
                };

                // Many or large events are encoded on another thread.
                (response.header, response.watch_id) = (self.call.header(revision), id);
                let (encoding, size) =
                    (self.call.encoding, events.iter().map(|it| it.size()).sum());
                let encode =
                    move || responses((response, &twins), &events, (form, encoding), memory);
                self.responses = self.call.account().compute(size, encode).await??;
            }
        }

        Ok(())
    }
}

/// Returns an error as the reason for which a watch is canceled. The Go client compares these texts.
fn reason_of(Status { code, message }: &Status) -> String {
    format!("rpc error: code = {code:?} desc = {message}")
}

/// Encodes the responses with some events. The last one has the header of `empty`. Together they keep the memory.
///
/// Twins get so few events that one response holds them.
fn responses(
    (empty, twins): (WatchResponse, &[WatchId]),
    events: &[state_machine::Event],
    (form, encoding): (Form, Encoding),
    memory: Reserved,
) -> Result<VecDeque<Bytes>, Error> {
    // Fill `response` with events. Whenever it is large enough and more events follow, encode it and start another.
    let (mut encoded, mut response, mut size) = (Vec::new(), empty.clone(), 0);
    for (number, event) in events.iter().enumerate() {
        let (pair, previous) = event.read_pairs(form.previous)?;
        let converted = Event {
            r#type: (event.kind != EventKind::Put).into(),
            kv: Some(pair.into()),
            prev_kv: previous.map(KeyValue::from),
        };
        size += converted.encoded_len();
        response.events.push(converted);
        let Some(next) = events.get(number + 1).filter(|_| size >= RESPONSE_BYTES) else {
            continue;
        };

        // Only a client that takes fragments can get one revision in several responses.
        let splits_revision = next.revision == event.revision;
        if form.takes_fragments || !splits_revision {
            let mut full = std::mem::replace(&mut response, empty.clone());
            full.fragment = splits_revision;
            // The client takes the header of a joined response from its first fragment, and resumes after that
            // revision. So the header must have the revision of the last event here.
            full.header
                .iter_mut()
                .for_each(|it| it.revision = event.revision.cast_signed());
            encoded.push(encoding.encode(&full, true));
            size = 0;
        }
    }

    // The last response goes to the watch and to each of its twins.
    debug_assert!(twins.is_empty() || encoded.is_empty());
    match encoding {
        Encoding::Grpc if !twins.is_empty() => encoded.push(for_twins(response, twins)),
        Encoding::Grpc | Encoding::Json => {
            for id in [&empty.watch_id].into_iter().chain(twins) {
                response.watch_id = *id;
                encoded.push(encoding.encode(&response, true));
            }
        }
    }

    // Put all responses into one buffer that owns the reservation, and return slices of it. So the memory stays
    // reserved until the last of them is dropped.
    let lengths = encoded.iter().map(Vec::len).collect::<Vec<_>>();
    let joined = if encoded.len() == 1 {
        encoded.swap_remove(0)
    } else {
        encoded.concat()
    };
    let mut all = keeping(joined, memory);
    Ok(lengths
        .into_iter()
        .map(|length| all.split_to(length))
        .collect())
}

/// Encodes a response of gRPC for its watch and for each twin. All but the id is encoded once.
fn for_twins(mut response: WatchResponse, twins: &[WatchId]) -> Vec<u8> {
    /// The prefix of a message, and its id.
    const OWN_BYTES: usize = 16;
    let first = std::mem::take(&mut response.watch_id);
    let shared = response.encode_to_vec();
    let mut bytes = Vec::with_capacity((1 + twins.len()) * (shared.len() + OWN_BYTES));
    for &watch_id in [&first].into_iter().chain(twins) {
        let own = WatchResponse {
            watch_id,
            ..WatchResponse::default()
        };
        append_merged(&mut bytes, &shared, &own);
    }
    bytes
}
