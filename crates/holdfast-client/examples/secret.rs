//! Writes a secret and reads it back: `HOLDFAST_ADDR=… HOLDFAST_TOKEN=… cargo run --example secret`.
#![expect(clippy::print_stdout, reason = "an example shows its result")]

use holdfast_client::{Client, Token};
use serde_json::json;
use std::env::var;
use std::error::Error;
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::builder()
        .addrs(var("HOLDFAST_ADDR")?.split(','))
        .token(Token::new(var("HOLDFAST_TOKEN")?))
        // If a node or the leader fails, the client goes on with another one, for up to five seconds.
        .patience(Duration::from_secs(5))
        .build()?;
    client.discover().await?;

    let secrets = client.kv2("secret");
    let written = secrets.put("example/db", &json!({ "user": "app" }), None).await?;
    println!("wrote version {}", written.version);

    let found = secrets.get("example/db", None).await?;
    let data = found.and_then(|secret| secret.data).unwrap_or_default();
    println!("user: {}", data["user"]);
    Ok(())
}
