//! A shop that stores the orders on its standard input, with secrets of every kind. It ends at the first error:
//! `HOLDFAST_ADDR=… ROLE_ID=… SECRET_ID=… DATABASE='host=… dbname=…' cargo run --example shop`.
#![expect(clippy::print_stdout, reason = "an example shows its result")]

use holdfast_client::{AppRole, CertificateRequest, Client, DatabaseAccount, SecretText};
use serde::Deserialize;
use serde_json::json;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Deserialize)]
struct Stripe {
    merchant: String,
    key: SecretText,
}

#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Order {
    Buy { id: i32, card: String, price: f64 },
}

#[tokio::main]
async fn main() -> Result<()> {
    let role = AppRole::new(var("ROLE_ID")?, var("SECRET_ID")?);
    let client = Client::from_env()?.login(role).await?;
    let stripe = client.kv2("secret").live::<Stripe>("shop/stripe").await?;
    let account = client.database("db").live("shop").await?;
    let name = CertificateRequest::new("shop.example.com");
    let certificate = client.pki("pki").live("shop", &name).await?;

    for line in std::io::stdin().lines() {
        let Order::Buy { id, card, price } = serde_json::from_str(&line?)?;
        let card = client.transit("transit").encrypt("cards", card).await?;
        let mut user = account.current()?;
        if insert(&user, id, &card).await.is_err() {
            // Somebody may have revoked the account a moment ago.
            user = account.replace(&user).await?;
            insert(&user, id, &card).await?;
        }
        let last = json!({ "id": id, "price": price });
        let written = client.kv2("secret").write("shop/last", &last, None).await?;

        let stripe = stripe.current()?;
        let receipt = json!({
            "number": written.version,
            "merchant": stripe.merchant,
            "is_test": stripe.key.expose().starts_with("test"),
            "account": user.username,
            "certificate": certificate.current()?.serial_number,
        });
        println!("{receipt}");
    }
    Ok(client.logout().await?)
}

fn var(name: &str) -> Result<String> {
    // The error would show the value.
    Ok(std::env::var(name).map_err(|_| format!("set the variable {name}"))?)
}

async fn insert(user: &DatabaseAccount, id: i32, card: &str) -> Result<()> {
    let mut config: tokio_postgres::Config = var("DATABASE")?.parse()?;
    config.user(&user.username).password(user.password.expose());
    let (database, connection) = config.connect(tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let statement = "INSERT INTO orders VALUES ($1, $2) ON CONFLICT DO NOTHING";
    database.execute(statement, &[&id, &card]).await?;
    Ok(())
}
