//! The web UI, served by every node at `/ui`.
//!
//! Pages are rendered on the server. They are a client of the node's own HTTP API ([`Api`]) and know nothing of the request
//! pipeline, so authorisation, audit, quotas and limits are those of `/v1`. Everything is compiled in: no page loads anything
//! from another host.
//!
//! # Invariants
//! - The session is the token, in a cookie that scripts cannot read. The server stores nothing, so any node can answer.
//! - Each POST comes from a page of this origin and contains a token that other sites cannot know (`session`).
//! - The value of a secret is only in the response to a POST that asks for it. It is never in an address.
//! - Text from the API or the browser is escaped by the templates. The only unescaped text is what templates have rendered.
//! - Main flows work without scripts.

mod admin;
mod api;
mod api_pages;
mod assets;
mod browser;
mod frame;
mod kit;
mod pages;
mod reply;
mod route;
mod secrets;
mod session;
mod team_api;
mod text;

pub use api::{Api, Download, Upload};
pub use route::{answer, refuse};

/// Where the browser finds the UI, with a trailing slash.
pub const ROOT: &str = "/ui/";
