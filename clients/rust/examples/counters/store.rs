//! One counter's row in PostgreSQL, behind a fence.
//!
//! Each operation is a single statement, so no transaction stays open if the process freezes.

use baton_client::{Guard, ListenerError, Lost};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

const TIMEOUT: Duration = Duration::from_secs(5);

const REGISTER: &str = "
    insert into baton_fence (resource, token) values ($1, $2)
    on conflict (resource) do update set token = $2 where baton_fence.token <= $2";
/// The lock makes a new owner's registration wait for this write. `greatest` keeps a write that has
/// timed out from undoing later ones.
const WRITE: &str = "
    with fence as (select from baton_fence where resource = $1 and token = $2 for share)
    insert into counter (resource, count) select $3, $4 from fence
    on conflict (resource) do update set count = greatest(counter.count, excluded.count)";
const READ: &str = "select count from counter where resource = $1";

pub struct Store {
    /// A service with many keys would share a pool instead.
    client: Client,
    row: String,
}

impl Store {
    pub async fn connect(url: &str, row: String) -> Result<Store, ListenerError> {
        let (client, connection) = timeout(TIMEOUT, tokio_postgres::connect(url, NoTls)).await??;
        tokio::spawn(connection);
        Ok(Store { client, row })
    }

    pub async fn read(&self) -> Result<i64, ListenerError> {
        let row = timeout(TIMEOUT, self.client.query_opt(READ, &[&self.row])).await??;
        Ok(row.map_or(0, |row| row.get(0)))
    }

    /// Locks out the previous owner.
    pub async fn register(&self, guard: &Guard) -> Result<(), ListenerError> {
        let token = i64::try_from(guard.check()?)?;
        let resource = guard.resource();
        let rows = timeout(TIMEOUT, self.client.execute(REGISTER, &[&resource, &token])).await??;
        if rows == 0 { Err(Lost.into()) } else { Ok(()) }
    }

    /// Fails with `Lost` if a newer owner has registered.
    pub async fn write(&self, guard: &Guard, count: i64) -> Result<(), ListenerError> {
        let token = i64::try_from(guard.check()?)?;
        let resource = guard.resource();
        let rows =
            timeout(TIMEOUT, self.client.execute(WRITE, &[&resource, &token, &self.row, &count]))
                .await??;
        if rows == 0 { Err(Lost.into()) } else { Ok(()) }
    }
}
