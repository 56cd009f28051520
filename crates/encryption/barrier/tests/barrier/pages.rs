//! Tests of paging through large directories.

use crate::fixture::{SOON, begin, bytes, name, opened};
use holdfast_barrier::{Barrier, Depth, ScanGuard, Txn};

async fn change(barrier: &Barrier, put: &[&str], deleted: &[&str]) {
    let mut txn = begin(barrier).await;
    let below = |path: &str| name(&["dir"]).with_all(path.split('/'));
    for path in put {
        txn.put(&below(path), bytes("")).unwrap();
    }
    for path in deleted {
        txn.delete(&below(path)).unwrap();
    }
    barrier.commit(txn, SOON).await.unwrap();
}

/// Pages through the directory, and compares the pages with a whole listing.
fn check_pages(txn: &mut Txn) {
    for depth in [Depth::Children, Depth::Descendants] {
        let mut paged: Vec<String> = Vec::new();
        loop {
            let after = paged.last().map_or("", String::as_str);
            let page = txn
                .page(&name(&["dir"]), depth, after, 70, |_| true, ScanGuard::PointInTime)
                .unwrap();
            if page.is_empty() {
                break;
            }
            paged.extend(page);
        }
        assert_eq!(paged, txn.names(&name(&["dir"]), depth, ScanGuard::PointInTime).unwrap());
    }
}

#[tokio::test]
async fn pages_show_the_view_of_their_transaction() {
    let (_, barrier, _) = opened().await;
    let many: Vec<String> = (0..300).map(|number| format!("n{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    change(&barrier, &many, &[]).await;
    let mut oldest = begin(&barrier).await;
    check_pages(&mut oldest);
    for (put, deleted) in [
        (&["a", "a-b", "a/b", "a/c/d"][..], &["n7"][..]),
        (&["n7"], &["a", "a/b"]),
        (&[], &["a/c/d"]),
    ] {
        change(&barrier, put, deleted).await;
        check_pages(&mut begin(&barrier).await);
        check_pages(&mut oldest);
    }
}
