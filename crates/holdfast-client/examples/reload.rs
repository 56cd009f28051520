//! Reads a setting whenever it changes: `HOLDFAST_ADDR=… HOLDFAST_TOKEN=… cargo run --example reload`.
#![expect(clippy::print_stdout, reason = "an example shows its result")]

use holdfast_client::{Client, Token};
use std::env::var;
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::builder()
        .addrs(var("HOLDFAST_ADDR")?.split(','))
        .token(Token::new(var("HOLDFAST_TOKEN")?))
        .build()?;
    // The client renews its token as long as this exists.
    let _renewal = client.keep_token();

    // First connect, then read: so no change is missed in between.
    let mut watch = client.watch("secret/example/settings");
    watch.connect().await?;
    loop {
        let settings = client
            .kv2("secret")
            .get("example/settings", None)
            .await?
            .and_then(|found| found.data)
            .unwrap_or_default();
        println!("level: {}", settings["level"]);
        if settings["level"] == "stop" {
            return Ok(());
        }
        // Each message is a reason to read again, also `Missed`.
        watch.next().await?;
    }
}
