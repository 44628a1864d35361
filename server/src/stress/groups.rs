//! The groups of a run. Group `n` is on shard `n`, and the keys are dealt to the groups in turn.

use super::Options;
use anyhow::{Context, Result, bail};
use baton_api_types::{ClusterView, KeysPatch, NewKey, OffsetsResponse};
use baton_cli::{
    Api, Connection, Exit, Failure, Format, Security, print_error, print_note, text::shell_word,
};
use baton_client::{
    Credentials,
    http::{Method, escape},
};
use baton_coordinator::{shard::shard_of, types::config::lease_ms};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

/// Committed offsets by [`key_label`].
pub type Offsets = BTreeMap<String, i64>;

/// What the records call a key. It includes the group, because the keys' numbers repeat.
pub fn key_label(group: usize, partition: i32) -> String {
    format!("g{group}/key-{partition}")
}

/// The group and the partition of a [`key_label`].
pub fn parse_key_label(label: &str) -> Option<(usize, i32)> {
    let (group, partition) = label.strip_prefix('g')?.split_once("/key-")?;
    Some((group.parse().ok()?, partition.parse().ok()?))
}

pub fn connect(servers: &[String], security: &Security, credentials: &Credentials) -> Result<Api> {
    let connection =
        Connection { servers: servers.to_vec(), security: security.clone(), output: Format::Table };
    Ok(Api::with_credentials(connection, credentials.clone())?.quiet())
}

pub struct Groups {
    api: Api,
    /// Pins the cluster's id.
    security: Security,
    pub names: Vec<String>,
    pub keys: u32,
    pub shards: u16,
    pub session: Duration,
}

impl Groups {
    /// Chooses unused names, and checks that the groups could be deleted. Changes nothing.
    pub fn choose(
        api: &Api,
        options: &Options,
        credentials: &Credentials,
        id: &str,
    ) -> Result<Groups> {
        let cluster: ClusterView = api.get("/v1/cluster")?;
        let cluster_id = cluster.cluster_id.context("the cluster has not formed yet")?;
        let security = Security { cluster: Some(cluster_id), ..options.security.clone() };
        let api = connect(&api.servers, &security, credentials)?;
        let shards = cluster.shards.len() as u16;
        let size = options.size(shards.into())?;
        let name_on = |shard: u16| {
            let mut names = (0..).map(|n: u32| format!("{}{id}-g{shard}-{n}", options.prefix));
            names.find(|name| shard_of(&name.as_str().into(), shards) == shard)
        };
        let names: Vec<String> = (0..size.groups as u16).filter_map(name_on).collect();
        for name in &names {
            match api.get::<Value>(&path(name, "")) {
                Ok(_) => bail!("the group {name} already exists; run the command again"),
                Err(failure) if failure.exit == Exit::NotFound => {}
                Err(failure) => return Err(failure.into()),
            }
            delete_group(&api, name)
                .context("nothing was created, because the test could not delete its groups")?;
        }
        let first = names.first().context("the cluster has no shards yet")?;
        let config: Value = api.get(&path(first, "/config"))?;
        let session = config["consumer.session.timeout.ms"].as_u64().map(Duration::from_millis);
        let session = session.context("the cluster reports no session timeout")?;
        Ok(Groups { api, security, names, keys: size.keys, shards, session })
    }

    pub fn lease(&self) -> Duration {
        Duration::from_millis(lease_ms(self.session.as_millis() as u64))
    }

    pub fn create(&self) -> Result<()> {
        for (group, name) in self.names.iter().enumerate() {
            let count = (self.keys as usize - group).div_ceil(self.names.len());
            let add = (0..count).map(|n| NewKey::named(format!("key-{n:03}")));
            let patch = KeysPatch { add: add.collect(), ..KeysPatch::default() };
            let created = self.api.call(Method::PATCH, &path(name, "/keys"), Some(&patch));
            created.with_context(|| format!("cannot create the group {name}"))?;
        }
        Ok(())
    }

    pub fn read_offsets(&self) -> Result<Offsets> {
        let mut offsets = Offsets::new();
        for (group, name) in self.names.iter().enumerate() {
            let response: OffsetsResponse = self.api.get(&path(name, "/offsets"))?;
            for found in response.offsets {
                offsets.insert(key_label(group, found.partition), found.offset);
            }
        }
        Ok(offsets)
    }

    /// Deletes the groups as soon as their dead members have expired. Returns those that remain.
    pub fn delete(&self) -> Vec<String> {
        let end = Instant::now() + 3 * self.session;
        let mut remaining = self.names.clone();
        let mut reason = String::new();
        while !remaining.is_empty() && Instant::now() < end {
            let name = remaining.remove(0);
            if let Err(failure) = delete_group(&self.api, &name) {
                if reason.is_empty() {
                    let limit = 3 * self.session.as_secs();
                    print_note(&format!("waiting up to {limit} s until the groups can be deleted"));
                }
                reason = failure.message;
                remaining.push(name);
                thread::sleep(Duration::from_millis(250));
            }
        }
        if !remaining.is_empty() {
            remaining.sort();
            print_error(&format!(
                "cannot delete all groups: {reason}\nDelete the rest with: {}",
                self.delete_command(&remaining)
            ));
        }
        remaining
    }

    pub fn delete_command(&self, names: &[String]) -> String {
        let mut words = self.connection_options();
        let token_file = self.security.token_file.as_ref();
        words.extend(token_file.map(|file| format!("--token-file={}", file.display())));
        words.push("--".into());
        words.extend_from_slice(names);
        let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
        format!("baton group delete --keys --yes {}", words.join(" "))
    }

    /// The options with which another command reaches this cluster, apart from the API token.
    pub fn connection_options(&self) -> Vec<String> {
        let Security { ca, cluster, .. } = &self.security;
        let mut options = vec![format!("--servers={}", self.api.servers.join(","))];
        options.extend(cluster.iter().map(|id| format!("--cluster={id}")));
        options.extend(ca.iter().map(|file| format!("--ca={}", file.display())));
        options
    }
}

/// Succeeds if the group does not exist afterwards.
fn delete_group(api: &Api, name: &str) -> Result<(), Failure> {
    match api.send(Method::DELETE, &path(name, "?keys=true")) {
        Err(failure) if failure.exit == Exit::NotFound => Ok(()),
        result => result,
    }
}

fn path(group: &str, rest: &str) -> String {
    format!("/v1/groups/{}{rest}", escape(group))
}
