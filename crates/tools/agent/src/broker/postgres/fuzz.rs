//! The fuzz target of the PostgreSQL proxy.

use super::{Answers, Asks, CONTEXTS, START_BYTES_MAX, log_in, start};
use crate::broker::fuzz::{NAME, account, names, relayed, with_peer};

/// Reads the input as the application's start, as the database's side of a login without TLS, and as messages of
/// both.
///
/// # Panics
/// When the application can choose its user, the password is sent, or the relay changes a request.
pub fn postgres(input: &[u8]) {
    let parse = |input: &[u8]| with_peer(input, async |mut client| start(&mut client).await);
    if let Ok(Ok(given)) = parse(input) {
        let message = given.message(&account());
        if message.len() <= START_BYTES_MAX {
            let Ok(Ok(sent)) = parse(&message) else {
                panic!("the start message for the database is invalid");
            };
            let users = sent.settings.iter().filter(|(name, _)| name == b"user");
            assert_eq!((users.count(), sent.user()), (1, NAME.as_bytes()));
            assert_eq!(sent.message(&account()), message);
        }
    }
    with_peer(input, async |mut server| drop(log_in(&mut server, &account(), false).await));
    assert!(input.starts_with(&relayed(input, || Asks(0))));
    relayed(input, || Answers { names: names(&CONTEXTS), begun: 0, in_transaction: false });
}
