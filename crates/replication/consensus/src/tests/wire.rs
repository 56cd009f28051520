//! The bytes of each kind of message between nodes. Different versions exchange them during an upgrade, so a line in
//! `wire.txt` never changes; new messages and fields get new lines. `HOLDFAST_WRITE_GOLDEN=1` writes the file.

use crate::codec;
use crate::raft_types::{LeaderId, LogId, Vote};
use bytes::Bytes;
use holdfast_proto::peer::v1 as pb;
use openraft::raft::{AppendError, VoteRequest, VoteResponse};
use pb::append_response::Result as Appended;
use pb::propose_response::Result as Proposed;
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use prost::Message;
use std::path::Path;

fn leader() -> pb::LeaderId {
    pb::LeaderId { term: 3, node: 2 }
}

fn log_id(index: u64) -> Option<pb::LogId> {
    let leader = Some(leader());
    Some(pb::LogId { leader, index })
}

fn vote() -> Option<pb::Vote> {
    let leader = Some(leader());
    let committed = true;
    Some(pb::Vote { leader, committed })
}

fn promise() -> Option<pb::Promise> {
    Some(pb::Promise { life: 7, batch: 300 })
}

fn member() -> pb::Member {
    pb::Member {
        id: 4,
        peer_addr: "p:1".to_owned(),
        api_addr: "https://a:2".to_owned(),
        region: "r".to_owned(),
        zone: "z".to_owned(),
    }
}

fn entries() -> Vec<pb::Entry> {
    let membership = pb::Membership {
        configs: vec![pb::VoterSet { voters: vec![1, 4] }],
        members: vec![member()],
    };
    let payloads = [
        pb::entry::Payload::Blank(true),
        pb::entry::Payload::Command(Bytes::from_static(b"command")),
        pb::entry::Payload::Membership(membership),
    ];
    let entry = |(index, payload)| pb::Entry { id: log_id(index), payload: Some(payload) };
    (8..).zip(payloads).map(entry).collect()
}

fn requests() -> Vec<(&'static str, Ask)> {
    let deadline_ms = 1500;
    let append = pb::AppendRequest {
        vote: vote(),
        prev: log_id(7),
        entries: entries(),
        leader_commit: log_id(6),
        promise_ms: 0,
    };
    let election = pb::VoteRequest {
        vote: vote(),
        last: log_id(10),
        leadership_transfer: true,
        told: vec![pb::Told { store_id: Bytes::from_static(&[5; 16]), promise: promise() }],
        began_with: promise(),
    };
    let transfer = pb::TransferRequest { from_leader: vote(), to_node: 4, last: log_id(10) };
    let ping = pb::PingRequest { thorough: true, member: Some(member()), promise: promise() };
    let propose = pb::ProposeRequest {
        takes_turns: false,
        command: Bytes::from_static(b"command"),
        deadline_ms,
        traceparent: String::new(),
    };
    let join = pb::JoinRequest { store_id: Bytes::from_static(&[5; 16]) };
    let members = pb::MembersRequest {
        change: Some(pb::members_request::Change::Add(member())),
        deadline_ms,
    };
    let barrier = pb::BarrierMessage { message: Bytes::from_static(b"message") };
    vec![
        ("append", Ask::Append(append)),
        ("vote", Ask::Vote(election.clone())),
        ("pre-vote", Ask::PreVote(election)),
        ("transfer", Ask::Transfer(transfer)),
        ("ping", Ask::Ping(ping)),
        ("propose", Ask::Propose(propose)),
        ("read-index", Ask::ReadIndex(pb::ReadIndexRequest { deadline_ms, vote: None })),
        ("join", Ask::Join(join)),
        ("step-down", Ask::StepDown(pb::StepDownRequest { to: 4, deadline_ms })),
        ("members", Ask::Members(members)),
        ("barrier", Ask::Barrier(barrier)),
    ]
}

fn lease_round() -> pb::LeaseRound {
    pb::LeaseRound { leader: Some(leader()), number: 4 }
}

fn lease_requests() -> [(&'static str, Ask); 3] {
    let append = pb::AppendRequest { promise_ms: 300, ..pb::AppendRequest::default() };
    [
        ("append-with-promise", Ask::Append(append)),
        ("lease", Ask::Lease(pb::LeaseRequest { is_first: true })),
        ("recall", Ask::Recall(lease_round())),
    ]
}

fn lease_responses() -> [(&'static str, Answer); 3] {
    let granted = pb::LeaseResponse { round: Some(lease_round()), duration_us: 300, floor: 9 };
    let holds = pb::PingResponse { holds_read_lease: true, ..pb::PingResponse::default() };
    [
        ("granted", Answer::Lease(granted)),
        ("pong-of-holder", Answer::Ping(holds)),
        (
            "pong-with-view",
            Answer::Ping(pb::PingResponse {
                view: Some(pb::OwnView {
                    contacts: vec![pb::own_view::Contact { peer: 2, age_ms: 5 }],
                    staleness_ms: Some(7),
                    clock_wrong: true,
                    audit_failing: true,
                    lacks_plugin: false,
                }),
                ..pb::PingResponse::default()
            }),
        ),
    ]
}

fn pong() -> pb::PingResponse {
    pb::PingResponse {
        cluster_ms: 0,
        phase: pb::ping_response::Phase::Member.into(),
        wall_ms: 1_700_000_000_000,
        term: 3,
        leader: 2,
        leads: true,
        committed: 9,
        quorum_age_ms: 20,
        last_index: 10,
        applied: 9,
        checkpoints: vec![pb::Checkpoint { index: 5, summary: Bytes::from_static(b"summary") }],
        known_stores: vec![pb::KnownStore { node: 4, store_id: Bytes::from_static(&[5; 16]) }],
        software_version: "0.1.0".to_owned(),
        member: Some(member()),
        you_lost_entries: true,
        you_are_unknown: true,
        promise: promise(),
        you_had_promised: 299,
        known_stores_complete: true,
        unsealed: true,
        last: log_id(10),
        left_behind: 1,
        newest_format: 1,
        cluster_format: 1,
        disk_free: 0,
        disk_total: 0,
        accepts_batches: false,
        holds_read_lease: false,
        software_commit: String::new(),
        disk_delay_ms: None,
        view: None,
    }
}

fn responses() -> Vec<(&'static str, Answer)> {
    let done = pb::Done {};
    let append = |result| Answer::Append(pb::AppendResponse { result: Some(result) });
    let voted = pb::VoteResponse { vote: vote(), granted: true, last: log_id(10) };
    let transfer =
        pb::transfer_response::Result::NotFlushed(pb::LogNotFlushed { actual: log_id(9) });
    let propose = |result| Answer::Propose(pb::ProposeResponse { result: Some(result) });
    let applied = pb::Applied { index: 9, outcome: Bytes::from_static(b"outcome") };
    let not_leader = pb::NotLeader { leader: 2 };
    let index = pb::ReadIndexResponse { result: Some(pb::read_index_response::Result::Index(9)) };
    let join = pb::JoinResponse { result: Some(pb::join_response::Result::Taken(done)) };
    let refusal =
        pb::Refusal { reason: pb::refusal::Reason::Forbidden.into(), text: "no".to_owned() };
    vec![
        ("appended", append(Appended::Success(done))),
        ("appended-partly", append(Appended::Partial(log_id(8).unwrap()))),
        ("append-conflict", append(Appended::Conflict(done))),
        ("append-higher-vote", append(Appended::HigherVote(vote().unwrap()))),
        ("voted", Answer::Vote(voted)),
        ("transfer-refused", Answer::Transfer(pb::TransferResponse { result: Some(transfer) })),
        ("pong", Answer::Ping(pong())),
        ("applied", propose(Proposed::Applied(applied))),
        ("not-leader", propose(Proposed::NotLeader(not_leader))),
        ("outcome-unknown", propose(Proposed::Unknown(done))),
        ("busy", propose(Proposed::Busy(done))),
        ("index", Answer::ReadIndex(index)),
        ("id-taken", Answer::Join(join)),
        ("done", Answer::Done(done)),
        ("refusal", Answer::Refusal(refusal)),
    ]
}

#[test]
fn messages_match_golden_bytes() {
    let header = Some(pb::Header {
        version: 1,
        cluster: "c".to_owned(),
        from: 1,
        to: 2,
        store_id: Bytes::from_static(&[6; 16]),
    });
    let requests = requests().into_iter().chain(lease_requests()).map(|(name, body)| {
        let (header, body) = (header.clone(), Some(body));
        (name, pb::Request { header, body }.encode_to_vec())
    });
    let responses = responses().into_iter().chain(lease_responses()).map(|(name, body)| {
        let (header, body) = (header.clone(), Some(body));
        (name, pb::Response { header, body }.encode_to_vec())
    });
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let lines = requests.chain(responses);
    let text: String = lines.map(|(name, bytes)| format!("{name} {}\n", hex(&bytes))).collect();
    let file = Path::new("src/tests/wire.txt");
    if std::env::var_os("HOLDFAST_WRITE_GOLDEN").is_some() {
        std::fs::write(file, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(file).unwrap_or_default());
}

const LEADER: LeaderId = LeaderId { term: 3, node_id: 2 };
const VOTE: Vote = Vote { leader_id: LEADER, committed: true };

const fn raft_id(index: u64) -> LogId {
    LogId { leader_id: LEADER, index }
}

fn golden<T>(messages: Vec<(&str, T)>, name: &str) -> T {
    messages.into_iter().find(|one| one.0 == name).unwrap().1
}

#[test]
fn golden_append_messages_keep_their_meaning_for_raft() {
    let Ask::Append(mut message) = golden(requests(), "append") else {
        panic!("not an append request");
    };
    // The golden membership lacks the addresses of one voter.
    if let Some(pb::entry::Payload::Membership(membership)) = &mut message.entries[2].payload {
        membership.members.insert(0, pb::Member { id: 1, ..member() });
    }
    let request = codec::append_request(message.clone()).unwrap();
    let (prev, last) = (Some(raft_id(7)), Some(raft_id(10)));
    assert_eq!(
        (request.vote, request.prev_log_id, request.leader_commit),
        (VOTE, prev, Some(raft_id(6)))
    );
    assert!(request.entries.iter().map(codec::entry).eq(message.entries));

    let answer = |name| match golden(responses(), name) {
        Answer::Append(answer) => answer,
        other => panic!("{other:?}"),
    };
    let conflict = AppendError::Conflict { log_id: raft_id(7), hint: None };
    for (name, result) in [
        ("appended", Ok(last)),
        ("append-conflict", Err(conflict)),
        ("append-higher-vote", Err(AppendError::HigherVote(VOTE))),
    ] {
        assert_eq!(codec::append_response(&result), answer(name));
        assert_eq!(codec::to_append_result(&answer(name), prev, last), Ok(result));
    }
    let partly = |last| codec::to_append_result(&answer("appended-partly"), prev, last);
    assert_eq!(partly(last), Ok(Ok(Some(raft_id(8)))));
    assert!(partly(prev).is_err(), "more than was sent");
    assert!(codec::to_append_result(&answer("append-conflict"), None, last).is_err());
}

#[test]
fn golden_vote_messages_keep_their_meaning_for_raft() {
    let Ask::Vote(message) = golden(requests(), "vote") else {
        panic!("not a vote request");
    };
    let last = Some(raft_id(10));
    assert_eq!(codec::vote_request(&message), Ok(VoteRequest::new(VOTE, last)));
    let response = codec::vote_response(&VoteResponse::new(VOTE, last, true));
    assert_eq!(Answer::Vote(response), golden(responses(), "voted"));
}
