//! Reads the text files of users, as editors and shells of any system save them.
//!
//! UTF-8 and UTF-16, with or without a byte order mark, give the same text. So do LF, CRLF and CR.
//! What would need a guess, such as Latin-1, is an error with the cause and the line. Errors never
//! contain the text, which may be secret.

mod decode;
mod env;
mod file;
#[cfg(unix)]
mod private;

pub use decode::{DecodeError, LineEnds, decode};
pub use env::{EnvFile, format_env, parse_env};
pub use file::{BYTES_MAX, read, read_bytes, read_pem, read_with};
#[cfg(unix)]
pub use private::is_private;
