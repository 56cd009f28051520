//! Carries calls of plugins to the leader, and their answers back.
//!
//! ```text
//! call     PLUGIN_CALL, ID (16 bytes), key version (4), parts
//! answer   ANSWERED, parts  |  NOT_RUN, a reason  |  anything else: the outcome is unknown
//! part     length (4), ciphertext
//! ```
//!
//! They are encrypted like the questions of request pipelines, but in parts, because they can be larger than a record. For the
//! same reason, the threads of consensus pass them on unread. Both nodes keep their keys until the answer, so a rekey during a
//! call does not lose it.

use crate::barrier::Barrier;
use crate::open_keys::OpenKeys;
use holdfast_machine::PeerCallError;
use holdfast_types::NodeId;
use holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX;
use std::time::Duration;
use zeroize::Zeroizing;

/// Begins a message that the request pipeline must give to [`Barrier::answer_plugin_call`].
pub const PLUGIN_CALL: &[u8] = b"plugin call\0";
const ANSWERED: &[u8] = b"answered\0";
const NOT_RUN: &[u8] = b"not run\0";

pub(super) fn not_run(why: &str) -> Vec<u8> {
    [NOT_RUN, why.as_bytes()].concat()
}

/// Identifies a call, and the key of both of its messages.
#[derive(Clone, Copy)]
struct CallHeader {
    id: [u8; 16],
    key_version: u32,
}

impl CallHeader {
    fn parse(message: &[u8]) -> Option<(Self, &[u8])> {
        let (id, rest) = message.strip_prefix(PLUGIN_CALL)?.split_first_chunk()?;
        let (version, parts) = rest.split_first_chunk()?;
        Some((Self { id: *id, key_version: u32::from_be_bytes(*version) }, parts))
    }

    fn purpose(self, (from, to): (NodeId, NodeId), part: usize, is_last: bool) -> String {
        let id = u128::from_be_bytes(self.id);
        format!("plugin call {id:x} from {} to {} part {part} last {is_last} ", from.0, to.0)
    }

    /// Appends the parts of a message, which is not empty, to `start`.
    fn encrypt(
        self,
        keys: &OpenKeys,
        way: (NodeId, NodeId),
        mut start: Vec<u8>,
        message: &[u8],
    ) -> Option<Vec<u8>> {
        let parts = message.chunks(RECORD_PLAINTEXT_BYTES_MAX);
        let count = parts.len();
        for (at, part) in parts.enumerate() {
            let purpose = self.purpose(way, at, at + 1 == count);
            let ciphertext = keys.encrypt_text(&purpose, self.key_version, part)?;
            start.extend_from_slice(&u32::try_from(ciphertext.len()).ok()?.to_be_bytes());
            start.extend_from_slice(&ciphertext);
        }
        Some(start)
    }

    fn decrypt(
        self,
        keys: &OpenKeys,
        way: (NodeId, NodeId),
        mut parts: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let mut message = Zeroizing::new(Vec::with_capacity(parts.len()));
        for at in 0.. {
            let (length, rest) = parts.split_first_chunk()?;
            let (part, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            let purpose = self.purpose(way, at, rest.is_empty());
            message.extend_from_slice(&keys.decrypt_text(&purpose, part)?);
            parts = rest;
            if parts.is_empty() {
                break;
            }
        }
        Some(message)
    }
}

impl Barrier {
    /// Sends a question to [`Self::answer_plugin_call`] of another node. Both must be unsealed.
    pub async fn ask_plugin_host(
        &self,
        node: NodeId,
        question: &[u8],
        deadline: Duration,
    ) -> Result<Zeroizing<Vec<u8>>, PeerCallError> {
        let keys = self.begin_local().map_err(|why| PeerCallError::NotDone(why.to_string()))?.keys;
        let (own, _) = self.replica().node_and_leader();
        let mut header = CallHeader { id: [0; 16], key_version: keys.keyring.batch_key().0 };
        self.environment().fill(&mut header.id);
        let start = [PLUGIN_CALL, &header.id, &header.key_version.to_be_bytes()].concat();
        let call = header.encrypt(&keys, (own, node), start, question);
        let call = call.ok_or_else(|| PeerCallError::NotDone("cannot encrypt it".to_owned()))?;
        let answer = self.replica().ask_plugin_host(node, call, deadline).await?;
        if let Some(why) = answer.strip_prefix(NOT_RUN) {
            return Err(PeerCallError::NotDone(String::from_utf8_lossy(why).into_owned()));
        }
        answer
            .strip_prefix(ANSWERED)
            .and_then(|parts| header.decrypt(&keys, (node, own), parts))
            .ok_or_else(|| PeerCallError::Unknown(format!("node {node} sent no valid answer")))
    }

    /// Decrypts the question in a message, and encrypts what `answer` makes of it.
    pub async fn answer_plugin_call<F: Future<Output = Vec<u8>>>(
        &self,
        from: NodeId,
        message: &[u8],
        answer: impl FnOnce(Zeroizing<Vec<u8>>) -> F,
    ) -> Vec<u8> {
        let keys = match self.begin_local() {
            Ok(txn) => txn.keys,
            Err(why) => return not_run(&why.to_string()),
        };
        let (own, _) = self.replica().node_and_leader();
        let Some((header, question)) = CallHeader::parse(message)
            .and_then(|(header, parts)| Some((header, header.decrypt(&keys, (from, own), parts)?)))
        else {
            return not_run("the leader cannot decrypt the call");
        };
        let answer = Zeroizing::new(answer(question).await);
        header.encrypt(&keys, (own, from), ANSWERED.to_vec(), &answer).unwrap_or_default()
    }
}
