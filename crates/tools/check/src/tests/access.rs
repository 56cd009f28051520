//! Tests of `revocation`, `single_use` and `sealed`.

use crate::fixtures::{expect, history, sample};
use crate::sealed;
use crate::{NodeSample, NodeState, Verdict, revocation, single_use};

/// Judges what happens after the revocation of token 1, the parent of token 2.
fn after_revocation(revoked: &str, then: &str) -> Verdict {
    let family = "1 create 1 -> i5; 1 create 2 of=1 -> i6";
    revocation(&history(&format!("{family}; 1 revoke 1 -> {revoked}; {then}")))
}

#[test]
fn revocation_finds_accepted_revoked_tokens() {
    let accepted = "node 3 accepted revoked token 2";
    for (then, wrong) in [
        ("3 use 2 -> denied", ""),
        ("3 use 2 -> i8", accepted),
        ("3 use 2 stale -> i6", ""),
        ("3 use 2 stale -> i7", accepted),
        ("3 use 2 least=7", accepted),
        ("3 use 2 least=5 -> i6", ""),
        ("3 use 2 least=5 -> i7", accepted),
        ("3 use 2 age=100 from=300000000 -> i6", ""),
        ("3 use 2 age=100 from=400000000 -> i6", accepted),
        ("3 create 3 of=2 -> i9", accepted),
        // Concurrent with the revocation.
        ("3 create 3 of=2 from=31 -> i6", ""),
        ("3 create 3 of=2 from=31 -> i8", accepted),
    ] {
        expect(&after_revocation("i7", then), wrong);
    }
    let verdict = after_revocation("i7", "3 use 2 -> i8");
    assert_eq!(verdict.violations[0].operations, [2, 3]);
}

#[test]
fn local_read_must_refuse_a_token_whose_revocation_was_visible() {
    for (shown, wrong) in [("i5", ""), ("i6", "node 2 accepted revoked token 1")] {
        let revoked = "1 create 1 -> i5; 1 revoke 1 to=99 -> i6";
        let steps = format!("{revoked}; 3 get 7 stale -> {shown} v0; 2 use 1 -> i5 local");
        expect(&revocation(&history(&steps)), wrong);
    }
}

#[test]
fn revocation_finds_refused_valid_tokens() {
    let again = "refused in operation 3 and accepted again";
    let valid = "although no revocation had been requested";
    for (revoked, then, wrong) in [
        ("unknown", "1 use 2; 2 use 2 -> denied", ""),
        ("unknown", "1 use 2 -> denied; 2 use 2", again),
        ("unavailable", "1 use 2 -> denied", valid),
        ("unavailable", "3 revoke 2 -> denied", valid),
        ("unknown", "3 revoke 2 -> denied", ""),
        ("i7", "3 revoke 2 -> denied", ""),
        ("i7", "2 get 7 stale -> denied", ""),
        ("i7", "2 get 7 -> denied", "node 2 refused the root token"),
        ("i7", "2 put 7 =1 -> denied", "node 2 refused the root token"),
        ("i7", "2 delete 7 -> denied", "node 2 refused the root token"),
    ] {
        expect(&after_revocation(revoked, then), wrong);
    }
}

#[test]
fn single_use_credential_is_accepted_once() {
    for (uses, wrong) in [
        ("2 redeem 4 -> i7 =4; 2 redeem 4 -> denied", ""),
        ("2 redeem 4 -> unknown; 2 redeem 4 -> denied", ""),
        ("2 redeem 4 from=20 -> denied; 2 redeem 4 from=20 -> =4", ""),
        (
            "2 redeem 4 from=20 -> =4; 2 redeem 4 from=20 -> =4",
            "accepted twice, in operations 1 and 2",
        ),
        ("2 redeem 4 -> =3", "did not return the content"),
        (
            "2 redeem 4 from=20 -> denied; 2 redeem 4 from=20 -> unavailable",
            "although it had not been used",
        ),
        (
            "2 redeem 4 -> unknown; 2 redeem 4 -> denied; 2 redeem 4 -> =4",
            "refused in operation 2 and accepted later",
        ),
    ] {
        expect(&single_use(&history(&format!("1 issue 4; {uses}"))), wrong);
    }
}

/// Judges a history with samples of node 2 such as `1s@5`: process number, whether it was sealed (`s`) or quarantined
/// (`q`), and the time, by default 5, 15, 25, … ns.
fn check_sealed(steps: &str, samples: &str, wrong: &str) {
    let mut history = history(steps);
    let samples = samples.split_whitespace().zip((5..).step_by(10));
    history.samples = samples
        .map(|(text, default_ns)| {
            let (text, at_ns) = text.split_once('@').unwrap_or((text, ""));
            let sample = sample(2, at_ns.parse().unwrap_or(default_ns));
            NodeSample {
                life: text.trim_end_matches(['s', 'q']).parse().unwrap(),
                sealed: text.ends_with('s'),
                state: if text.ends_with('q') { NodeState::Quarantined } else { sample.state },
                ..sample
            }
        })
        .collect();
    expect(&sealed(&history), wrong);
}

#[test]
fn sealed_finds_unsealed_nodes_without_unseal_request() {
    for (steps, samples, wrong) in [
        ("", "1 1 2s 2s", ""),
        ("", "1 2 2", "was requested since it restarted"),
        ("", "1 2s 2", "was requested since it was sealed"),
        ("", "1s 1q 1s", ""),
        // The previous process had been unsealed.
        ("2 unseal", "1s 1 1 2 2", "since it restarted"),
        ("2 unseal", "1s 1 1", ""),
        ("2 unseal -> unknown", "1s 1 1", ""),
        // Its disk failed after it had been unsealed.
        ("2 unseal -> unavailable", "1s 1 1", ""),
        // A sample at the time of the request may predate the process that received it.
        ("2 unseal from=5 to=30", "1s 2s 2s 2", ""),
        // Another node passes the shares on, even if it cannot unseal itself, and also to a process started meanwhile.
        ("1 unseal", "1s 1 1", ""),
        ("1 unseal -> unavailable", "1s 1 1", ""),
        ("1 unseal", "1s 2s 2 2", ""),
    ] {
        check_sealed(steps, samples, wrong);
    }
}

#[test]
fn sealed_finds_responses_of_sealed_nodes() {
    let unknown = "2 unseal -> unknown; 2 seal; 2 get 7 stale -> i9";
    for (steps, samples, wrong) in [
        ("1 seal; 1 get 7 stale -> i9", "", "node 1 answered operation 1 after"),
        ("1 seal; 2 get 7 -> i9", "", "node 2 answered operation 1 after"),
        ("1 seal; 2 put 7 =1 -> i9", "", "node 2 answered operation 1 after"),
        ("1 seal; 2 get 7 stale -> i9", "", ""),
        ("1 seal; 2 unseal; 2 get 7 -> i9", "", ""),
        // A slow response does not hide later ones.
        ("1 seal; 1 get 7 to=1000 -> i9; 1 get 7 -> i9; 1 unseal", "", "answered operation 2"),
        ("1 seal -> unknown; 2 get 7 stale -> i9", "1s 1s 1s 1s", "while it reported being sealed"),
        ("1 seal -> unknown; 2 get 7 stale -> i9", "1 1s 1s 1s", ""),
        ("2 unseal -> unknown; 2 get 7 stale -> i9", "1s 1s 1s 1s", ""),
        // An unseal with unknown outcome may still take effect, unless its process has ended.
        (unknown, "1 1@12 1@18", ""),
        (unknown, "1 1@12 2@18", "answered operation 2"),
        // The process may have started between the last sample and the request.
        (unknown, "1 2@12 2@18", ""),
        (
            "2 unseal -> unavailable; 2 seal; 2 get 7 stale -> i9",
            "1 1@12 1@18",
            "answered operation 2",
        ),
    ] {
        check_sealed(steps, samples, wrong);
    }
}
