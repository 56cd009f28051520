//! Tests of `stale_reads` and `phantoms`.

use crate::fixtures::{expect, history};
use crate::{linearizability, phantoms, stale_reads};

#[test]
fn stale_reads_finds_violations_of_each_consistency() {
    let written = "1 put 7 =1 -> i5 v1; 1 put 7 =2 -> i6 v2";
    for (asked, seen, wrong) in [
        ("", "i5 v1 =1", "had returned index 6"),
        ("least=6", "i5 v1 =1", "requested index 6 or later"),
        ("least=6", "i6 v1 =1", "at least index 6"),
        ("age=100", "i5 v1 =1", "at most 100 ms old"),
        ("age=500", "i5 v1 =1", ""),
        ("stale", "i5 v1 =1", ""),
        ("stale", "i6 v1 =1", "had created version 2 at or before"),
        ("stale", "i5 v2 =2", "created later in the log"),
        ("stale", "i5 v1 =1 age=100", "requested or reported age"),
        ("stale", "i5 v1 =1 age=500", ""),
        ("stale", "i6 v2 =2 age=100", ""),
    ] {
        let read = format!("2 get 7 {asked} from=400000000 -> {seen}");
        expect(&stale_reads(&history(&format!("{written}; {read}"))), wrong);
    }
}

#[test]
fn index_and_age_of_a_local_read_describe_only_its_rows() {
    let written = "1 put 7 =1 -> i5 v1; 1 put 8 =2 -> i6 v1";
    for (read, wrong) in [
        ("2 get 7 from=400000000 -> i5 v1 =1 age=0 local", ""),
        ("2 get 7 -> i5 v1 =1", "had returned index 6"),
        ("2 get 8 -> i5 v0 local", "secret 8"),
        ("2 get 8 -> i5 v1 =2 local", "created later in the log"),
    ] {
        let history = history(&format!("{written}; {read}"));
        expect(&linearizability(&history), wrong);
    }
    let read = "2 get 7 from=400000000 -> i5 v1 =1 age=0 local";
    expect(&stale_reads(&history(&format!("{written}; {read}"))), "");
}

#[test]
fn local_read_must_reflect_what_any_response_has_shown() {
    let missed = "local read 3 missed the change";
    for (write, shown, wrong) in [
        ("put 7 =2 -> unknown", "get 7 stale -> i6 v2 =2", missed),
        ("delete 7 -> unknown", "get 7 stale -> i6 v1", missed),
        // Acknowledged only after the local read, but the read of another secret had shown its index.
        ("put 7 =2 to=99 -> i6 v2", "get 8 stale -> i6 v0", missed),
        ("delete 7 to=99 -> i6", "get 8 stale -> i6 v0", missed),
        ("put 7 =2 to=99 -> i7 v2", "get 8 stale -> i6 v0", ""),
        ("put 7 =2 -> unknown", "get 7 stale -> i6 v1 =1", ""),
        ("put 7 =2 -> unknown", "get 7 stale to=99 -> i6 v2 =2", ""),
    ] {
        let steps = format!("1 put 7 =1 -> i5 v1; 1 {write}; 3 {shown}; 2 get 7 -> i5 v1 =1 local");
        expect(&stale_reads(&history(&steps)), wrong);
    }
    let shown = "1 put 7 =1 to=99 -> i5 v1; 3 get 8 stale -> i5 v0";
    let list = history(&format!("{shown}; 2 list 0 -> i4 local"));
    expect(&stale_reads(&list), "did not include secret 7");
}

#[test]
fn lists_with_missing_or_unwritten_names_are_found() {
    let listed = |asked: &str, seen: &str| {
        let written = "1 put 7 =1 -> i5 v1; 1 put 8 =2 -> i6 v1";
        history(&format!("{written}; 2 list {asked} -> {seen}"))
    };
    for (asked, seen, wrong) in [
        ("0", "k7 k8", ""),
        ("0", "k8", "did not include secret 7"),
        ("0", "", "did not include secret 8"),
        ("stale", "i5 k7", ""),
        ("stale", "", ""),
        ("stale", "i6 k7", "did not include secret 8"),
        ("least=6", "k7", "did not include secret 8"),
        ("age=100 from=400000000", "i5 k7 k8", "evaluated at index 5"),
        ("age=100 from=400000000", "i6 k7 k8", ""),
        ("age=500 from=400000000", "i5 k7 k8", ""),
    ] {
        expect(&stale_reads(&listed(asked, seen)), wrong);
    }
    expect(&phantoms(&listed("0", "k7 k8")), "");
    expect(&phantoms(&listed("0", "k7 k9")), "included secret 9");
}

#[test]
fn phantoms_finds_unwritten_and_refused_values() {
    for (steps, wrong) in [
        ("1 put 7 =1 -> unknown; 2 get 7 stale -> i9 v1 =1", ""),
        ("1 put 7 =1 cas=0 -> mismatch; 2 get 7 stale -> i9 v1 =1", "which was refused"),
        ("1 put 7 =1 -> unknown; 2 get 7 stale -> i9 v1 =2", "never written"),
        ("2 get 7 stale -> i9 v1 =1; 1 put 7 =1 -> i9 v1", "before that write started"),
    ] {
        expect(&phantoms(&history(steps)), wrong);
    }
}
