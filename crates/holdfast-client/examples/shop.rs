//! A shop that stores the orders on its standard input, with secrets of every kind. It ends at the first error:
//! `HOLDFAST_ADDR=… ROLE_ID=… SECRET_ID=… DATABASE='host=… dbname=…' cargo run --example shop`.
#![expect(clippy::print_stdout, reason = "an example shows its result")]

use deadpool::managed::{Manager, Metrics, Object, Pool, RecycleError, RecycleResult};
use holdfast_client::{AppRole, CertificateRequest, Client, DatabaseAccount, Live, SecretText};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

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

    let pool = Pool::builder(Connections(account)).max_size(8).build()?;

    for line in std::io::stdin().lines() {
        let Order::Buy { id, card, price } = serde_json::from_str(&line?)?;
        let card = client.transit("transit").encrypt("cards", card).await?;
        let user = match insert(&pool, id, &card).await {
            // Somebody may have revoked the account a moment ago. The statement is safe to repeat.
            Err(_) => insert(&pool, id, &card).await?,
            Ok(user) => user,
        };
        let last = json!({ "id": id, "price": price });
        let written = client.kv2("secret").write("shop/last", &last, None).await?;

        let stripe = stripe.get().await?;
        let receipt = json!({
            "number": written.version,
            "merchant": stripe.merchant,
            "is_test": stripe.key.expose().starts_with("test"),
            "account": user,
            "certificate": certificate.get().await?.serial_number,
        });
        println!("{receipt}");
    }
    Ok(client.logout().await?)
}

fn var(name: &str) -> Result<String> {
    // The error would show the value.
    Ok(std::env::var(name).map_err(|_| format!("set the variable {name}"))?)
}

/// Returns the name of the account.
async fn insert(pool: &Pool<Connections>, id: i32, card: &str) -> Result<String> {
    let connection = pool.get().await.map_err(|error| error.to_string())?;
    let (database, account) = &*connection;
    let statement = "INSERT INTO orders VALUES ($1, $2) ON CONFLICT DO NOTHING";
    if let Err(error) = database.execute(statement, &[&id, &card]).await {
        // Only a new connection shows whether the account still exists.
        drop(Object::take(connection));
        pool.retain(|_, _| false);
        return Err(error.into());
    }
    Ok(account.username.clone())
}

/// Connects with the current account, and closes the connections of former ones when they are next taken from the pool.
struct Connections(Live<DatabaseAccount>);

type Connection = (tokio_postgres::Client, Arc<DatabaseAccount>);

impl Manager for Connections {
    type Type = Connection;
    type Error = Error;

    async fn create(&self) -> Result<Connection> {
        let account = self.0.get().await?;
        match connect(Arc::clone(&account)).await {
            Err(_) => connect(self.0.replace(&account).await?).await,
            connection => connection,
        }
    }

    async fn recycle(
        &self,
        (database, account): &mut Connection,
        _: &Metrics,
    ) -> RecycleResult<Error> {
        match self.0.current() {
            Ok(current) if Arc::ptr_eq(&current, account) && !database.is_closed() => Ok(()),
            _ => Err(RecycleError::message("the account or the connection has ended")),
        }
    }
}

async fn connect(account: Arc<DatabaseAccount>) -> Result<Connection> {
    let mut config: tokio_postgres::Config = var("DATABASE")?.parse()?;
    config.user(&account.username).password(account.password.expose());
    let (database, connection) = config.connect(tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    Ok((database, account))
}
