//! Rules for untrusted input that the server, the agent and the command line share: the `Host`
//! header of requests, and users' text in terminals, pages and chats.

mod escape;
mod host;

pub use escape::{one_line, printable, printable_json, shell_word};
pub use host::check_host;
