//! The fuzz target of the MySQL proxy.

use super::{Answer, CONTEXTS, Errors, Greeting, NATIVE, NOT_OFFERED, log_in, read};
use crate::broker::BrokerOptions;
use crate::broker::fuzz::{NAME, account, names, relayed, with_peer};
use crate::broker::upstream::Upstream;

const SCRAMBLE: &[u8] = b"abcdefghijklmnopqrst";

/// Reads the input as the database's side of a login without TLS, as the application's answer, and as results.
///
/// # Panics
/// When a forwarded packet has another meaning than intended, or the password is sent.
pub fn mysql(input: &[u8]) {
    // Only its settings are used: nothing connects to it.
    let options = BrokerOptions {
        to: "database.invalid".to_owned(),
        to_ca: None,
        no_tls: true,
        listen: None,
        has_password: false,
        command: Vec::new(),
    };
    let upstream = Upstream::new(&options, 3306).expect("the options are valid");
    with_peer(input, async |mut stream| {
        let Ok((sequence, body)) = read(&mut stream).await else {
            return;
        };
        check_answer(&body, sequence);
        let Some(greeting) = Greeting::parse(body) else {
            return;
        };
        let shown = Greeting::parse(greeting.for_client(SCRAMBLE)).expect("a valid greeting");
        assert_eq!((&*shown.scramble, &*shown.plugin), (SCRAMBLE, greeting.local_plugin()));
        assert_eq!(shown.capabilities & NOT_OFFERED, 0);
        drop(log_in(stream, greeting, &Answer::default(), &account(), &upstream).await);
    });
    relayed(input, || Errors { names: names(&CONTEXTS), is_continued: false });
}

fn check_answer(body: &[u8], sequence: u8) {
    let Some((given, ..)) = Answer::parse(body, !NOT_OFFERED, sequence) else {
        return;
    };
    let message = given.message(given.head(false), NAME, NATIVE, SCRAMBLE);
    let parsed = Answer::parse(&message.expect("a short proof"), u32::MAX, sequence);
    let (sent, proof, plugin) = parsed.expect("a valid answer");
    assert_eq!((&*sent.user, &*proof, &*plugin), (NAME.as_bytes(), SCRAMBLE, NATIVE));
    assert_eq!((sent.database, sent.attributes), (given.database, given.attributes));
    assert_eq!(sent.capabilities & NOT_OFFERED, 0);
}
