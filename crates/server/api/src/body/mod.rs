//! Reads a request's body within limits and parses it as a JSON object.
//!
//! Small bodies, larger ones and those of reserved routes each have memory of their own. When there is no room for a
//! small body, the one that has been arriving longest is given up; a larger one is refused.

use crate::headers::media_type;
use crate::json_limits::{self, JsonLimits};
use crate::limits::Limits;
use crate::slots::{InUse, Slot, SlotPool, Source};
use axum::body::{Body, HttpBody as _};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use holdfast_contract::{BINARY_BODIES, BINARY_BODY, Refusal};
use holdfast_types::limits::{JSON_DEPTH_MAX, JSON_NODES_MAX};
use http::HeaderMap;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};
use url::form_urlencoded;

/// Unit in which memory for larger bodies is given out.
const UNIT_BYTES: usize = 16 * 1024;
/// How long the rest of a refused body is read and thrown away, so that a client still sending reads the refusal.
const LINGER: Duration = Duration::from_secs(1);

/// Most refused bodies that are read at once. Other connections are closed without it.
const REFUSED_AT_ONCE: usize = 1024;

/// Decides how large a body may be, and which memory it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyClass {
    /// For a route that must work under any load.
    Reserved,
    /// With a token, which is not checked yet.
    WithToken,
    WithoutToken,
}

impl BodyClass {
    pub(crate) const fn of_token(token: Option<&str>) -> Self {
        match token {
            Some(_) => Self::WithToken,
            None => Self::WithoutToken,
        }
    }
}

/// Memory for bodies, shared by all connections of a listener.
pub(crate) struct BodyBudget {
    limits: Limits,
    reserved: Arc<SlotPool>,
    small: Arc<SlotPool>,
    /// For tiny bodies while `small` is in use, so that one tenant's writes stop no logins from the same address.
    tiny: Arc<SlotPool>,
    large: Arc<Semaphore>,
    /// The half of `large` that one source can take.
    large_per_source: Mutex<BTreeMap<Source, Arc<Semaphore>>>,
    /// Refused bodies of which the rest is read.
    refused: Semaphore,
}

/// Units of memory, taken from all of it and from the source's share.
struct Units {
    all: OwnedSemaphorePermit,
    share: OwnedSemaphorePermit,
}

/// Memory that a body uses, given back when dropped. Held until the request is answered.
#[derive(Default)]
pub(crate) struct BodyMemory {
    small: Option<InUse>,
    large: Option<Units>,
}

impl BodyMemory {
    /// How many requests its request counts as in a queue. With these weights, full queues leave room for other bodies.
    pub(crate) fn weight(&self) -> usize {
        match (&self.small, &self.large) {
            (None, None) => 1,
            (Some(_), _) => 4,
            (_, Some(units)) => units.all.num_permits().min(64),
        }
    }
}

/// A body that arrived whole.
pub(crate) struct Whole {
    pub(crate) bytes: Bytes,
    pub(crate) memory: Arc<BodyMemory>,
}

impl BodyBudget {
    pub(crate) fn new(limits: &Limits) -> Self {
        let units = limits.body_bytes_total / UNIT_BYTES;
        Self {
            limits: limits.clone(),
            reserved: SlotPool::shared(limits.reserved_bodies),
            small: SlotPool::shared(limits.small_bodies),
            tiny: SlotPool::shared(limits.small_bodies),
            large: Arc::new(Semaphore::new(units)),
            large_per_source: Mutex::default(),
            refused: Semaphore::new(REFUSED_AT_ONCE),
        }
    }

    /// Reads a body that is within its limits.
    ///
    /// # Errors
    /// 413 when it is too large, 503 when there is no memory for it, 400 when it arrives too slowly.
    pub(crate) async fn read(
        &self,
        mut body: Body,
        class: BodyClass,
        source: Source,
        deadline: Instant,
    ) -> Result<Whole, Refusal> {
        let outcome = self.gather(&mut body, class, source, deadline).await;
        if outcome.is_err() {
            self.skip(body).await;
        }
        outcome
    }

    /// Throws away the body of a refused request. Returns whether that reached its end, so that the connection can be used again.
    pub(crate) async fn skip(&self, body: Body) -> bool {
        let turn = self.refused.try_acquire();
        let is_tiny = body
            .size_hint()
            .exact()
            .is_some_and(|bytes| bytes <= self.limits.tiny_body_bytes as u64);
        (is_tiny || turn.is_ok()) && discard_to_end(body, self.limits.body_bytes).await
    }

    async fn gather(
        &self,
        body: &mut Body,
        class: BodyClass,
        source: Source,
        deadline: Instant,
    ) -> Result<Whole, Refusal> {
        let length_max = self.length_max(class);
        let too_large = || {
            let length = match class {
                BodyClass::WithoutToken => format!("{length_max} bytes, the most without a token"),
                BodyClass::Reserved | BodyClass::WithToken => format!("{length_max} bytes"),
            };
            Refusal::TooLarge(format!("the body is larger than {length}"))
        };
        let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        if declared > length_max {
            return Err(too_large());
        }
        let mut bytes = BytesMut::new();
        let mut memory = if body.is_end_stream() || declared > self.limits.small_body_bytes {
            Arriving::Large(None)
        } else {
            let pool = match class {
                BodyClass::Reserved => &self.reserved,
                BodyClass::WithToken | BodyClass::WithoutToken => &self.small,
            };
            let is_tiny =
                body.size_hint().exact().is_some() && declared <= self.limits.tiny_body_bytes;
            let slot = pool.take(source).or_else(|| is_tiny.then(|| self.tiny.take(source))?);
            Arriving::Small(slot.ok_or_else(no_memory)?)
        };
        // A request that waits for its body uses memory, too.
        if declared > self.limits.small_body_bytes {
            self.grow(&mut memory, 1, source)?;
        }
        let mut pace = Pace::new(&self.limits, Instant::now());
        while let Some(chunk) = memory.next(body, deadline.min(pace.due)).await? {
            let length = bytes.len() + chunk.len();
            if length > length_max {
                return Err(too_large());
            }
            self.grow(&mut memory, length, source)?;
            pace.received(chunk.len(), Instant::now());
            bytes.extend_from_slice(&chunk);
        }
        let memory = if bytes.len() <= self.limits.tiny_body_bytes {
            BodyMemory::default()
        } else {
            memory.keep()?
        };
        Ok(Whole { bytes: bytes.freeze(), memory: Arc::new(memory) })
    }

    /// Only the shares in use are stored.
    fn share_of(&self, source: Source) -> Arc<Semaphore> {
        let units = (self.limits.body_bytes_total / UNIT_BYTES).div_ceil(2);
        let mut shares = self.large_per_source.lock();
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        Arc::clone(shares.entry(source).or_insert_with(|| Arc::new(Semaphore::new(units))))
    }

    fn length_max(&self, class: BodyClass) -> usize {
        let limits = &self.limits;
        match class {
            BodyClass::Reserved => limits.small_body_bytes.min(limits.body_bytes),
            BodyClass::WithToken => limits.body_bytes,
            BodyClass::WithoutToken => limits.body_bytes_without_token.min(limits.body_bytes),
        }
    }

    /// Takes memory for a body of this length. One that turns out to be large leaves its slot to a small one.
    fn grow(&self, memory: &mut Arriving, length: usize, source: Source) -> Result<(), Refusal> {
        let held = match memory {
            Arriving::Small(_) if length <= self.limits.small_body_bytes => return Ok(()),
            Arriving::Small(_) => None,
            Arriving::Large(held) => held.take(),
        };
        let units_held = held.as_ref().map_or(0, |held| held.all.num_permits());
        let more = length.div_ceil(UNIT_BYTES).saturating_sub(units_held);
        let more = u32::try_from(more).map_err(|_| no_memory())?;
        let take =
            |from: Arc<Semaphore>| from.try_acquire_many_owned(more).map_err(|_| no_memory());
        let mut units =
            Units { share: take(self.share_of(source))?, all: take(Arc::clone(&self.large))? };
        if let Some(held) = held {
            units.all.merge(held.all);
            units.share.merge(held.share);
        }
        *memory = Arriving::Large(Some(units));
        Ok(())
    }
}

fn no_memory() -> Refusal {
    Refusal::Unavailable("too many request bodies at once".to_owned())
}

/// Memory of a body that is still arriving.
enum Arriving {
    Small(Arc<Slot>),
    Large(Option<Units>),
}

impl Arriving {
    /// The next part of the body; `None` at its end.
    async fn next(&self, body: &mut Body, due: Instant) -> Result<Option<Bytes>, Refusal> {
        let revoked = async {
            match self {
                Self::Small(slot) => slot.revoked().await,
                Self::Large(_) => std::future::pending().await,
            }
        };
        let arrived = async {
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|_| Refusal::Invalid("the body broke off".to_owned()))?;
                if let Ok(chunk) = frame.into_data() {
                    return Ok(Some(chunk));
                }
            }
            Ok(None)
        };
        tokio::select! {
            biased;
            arrived = timeout_at(due, arrived) => arrived.unwrap_or_else(|_| {
                Err(Refusal::Invalid("the body did not arrive in time".to_owned()))
            }),
            () = revoked => Err(no_memory()),
        }
    }

    /// Keeps the memory for as long as the request lasts.
    fn keep(self) -> Result<BodyMemory, Refusal> {
        Ok(match self {
            Self::Small(slot) => {
                BodyMemory { small: Some(slot.in_use().ok_or_else(no_memory)?), large: None }
            }
            Self::Large(units) => BodyMemory { small: None, large: units },
        })
    }
}

/// How long the next part of a body may take. Each byte extends the time by what the lowest rate allows, at most to the
/// longest silence.
struct Pace {
    due: Instant,
    silence: Duration,
    rate_min: u64,
}

impl Pace {
    fn new(limits: &Limits, now: Instant) -> Self {
        Self {
            due: now + limits.body_silence,
            silence: limits.body_silence,
            rate_min: limits.body_rate_min.max(1),
        }
    }

    fn received(&mut self, length: usize, now: Instant) {
        let earned = Duration::from_micros(length as u64 * 1_000_000 / self.rate_min);
        self.due = (self.due + earned).min(now + self.silence);
    }
}

pub(crate) async fn discard(body: Body, most: usize) {
    discard_to_end(body, most).await;
}

async fn discard_to_end(mut body: Body, most: usize) -> bool {
    let mut left = most;
    let reading = async {
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return false };
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if left == 0 {
                return false;
            }
        }
        true
    };
    timeout(LINGER, reading).await == Ok(true)
}

impl Whole {
    fn binary(&self) -> Map<String, Json> {
        Map::from_iter([(BINARY_BODY.to_owned(), STANDARD.encode(&self.bytes).into())])
    }

    /// An OCSP request, whatever type the client declares. It is a DER sequence, and has the tag of an object identifier,
    /// which neither JSON nor a form contains.
    pub(crate) fn ocsp_request(&self, path: &str) -> Option<Map<String, Json>> {
        let is_der = || self.bytes.starts_with(&[0x30]) && self.bytes.contains(&0x06);
        (path.ends_with("/ocsp") && is_der()).then(|| self.binary())
    }

    /// The JSON object in the body. An empty body and `null`, which Vault's CLI sends for `write -f`, are an empty
    /// object. A form is accepted only if it is declared and does not begin as JSON: `curl -d` declares every body as a
    /// form.
    pub(crate) fn object(&self, headers: &HeaderMap) -> Result<Map<String, Json>, Refusal> {
        let is = |known: &str| media_type(headers).is_some_and(|it| it.eq_ignore_ascii_case(known));
        if BINARY_BODIES.into_iter().any(is) {
            return Ok(self.binary());
        }
        let form = is("application/x-www-form-urlencoded");
        match self.bytes.trim_ascii() {
            b"" | b"null" => Ok(Map::new()),
            [b'{' | b'[', ..] => json_object(&self.bytes),
            text if form && is_form(text) => form_object(&self.bytes),
            _ => json_object(&self.bytes),
        }
    }
}

/// Parses a JSON object within the limits for JSON.
pub(crate) fn json_object(text: &[u8]) -> Result<Map<String, Json>, Refusal> {
    let limits = JsonLimits { depth: JSON_DEPTH_MAX, values: JSON_NODES_MAX };
    json_limits::check(text, limits).map_err(|why| Refusal::Invalid(why.to_string()))?;
    // The parser's own message could quote the body.
    serde_json::from_slice(text).map_err(|why| {
        Refusal::Invalid(format!(
            "the body is malformed JSON, at line {} column {}",
            why.line(),
            why.column()
        ))
    })
}

/// Whether every part has a name and a value. Anything else was probably meant as JSON. As a form it would become a name,
/// and names are not secret.
fn is_form(text: &[u8]) -> bool {
    let mut parts = text.split(|byte| *byte == b'&').filter(|part| !part.is_empty());
    !text.starts_with(b"\xef\xbb\xbf") && parts.all(|part| part.contains(&b'='))
}

fn form_object(text: &[u8]) -> Result<Map<String, Json>, Refusal> {
    let mut object = Map::new();
    for (name, value) in form_urlencoded::parse(text) {
        if object.len() == JSON_NODES_MAX {
            return Err(Refusal::Invalid(format!(
                "the body has more than {JSON_NODES_MAX} values"
            )));
        }
        if name.starts_with(json_limits::RESERVED) {
            let text = "the body has a member whose name is reserved";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if object.insert(name.into_owned(), Json::from(value)).is_some() {
            return Err(Refusal::Invalid("the body has the same member twice".to_owned()));
        }
    }
    Ok(object)
}

#[cfg(test)]
mod tests;
