//! Tests of the web UI without a server.

mod pages;
