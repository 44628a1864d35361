//! Clients that cannot wait for a held heartbeat: they have to authenticate again meanwhile, or
//! their requests time out. They must keep their partitions.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::{DEFAULT_VERSION, Kafka},
    languages::{BOTH, CLIENTS},
    member::wait_for_partitions,
    scenarios::{Case, PARTITIONS, Target},
    secured::create_certificates,
    steady::{Group, keep_partitions},
};
use anyhow::Result;
use std::{fs, thread::sleep, time::Duration};

const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                     username=\"user\" password=\"secret\" user_user=\"secret\";";
/// Less than a heartbeat is held.
const REAUTHENTICATE_MS: u64 = 4_000;
const OBSERVED: Duration = Duration::from_secs(30);

pub fn run(port: u16) -> Result<()> {
    let (controller, sasl) = (port + 1, port + 2);
    let settings = format!(
        "listeners=PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{sasl},\
         CONTROLLER://127.0.0.1:{controller}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,\
         CONTROLLER:PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\n\
         listener.name.sasl_plaintext.plain.sasl.jaas.config={LOGIN}\n\
         connections.max.reauth.ms={REAUTHENTICATE_MS}"
    );
    let kafka = Kafka::start(DEFAULT_VERSION, port, &[settings])?;
    let admin = Admin::start(&kafka.address.to_string())?;
    let impatient = "request.timeout.ms=500\nfetch.max.wait.ms=100";
    let baton = Baton::start(kafka.address);
    observe(baton, &admin, "requests time out after 0.5 s", &[("java", impatient.into())], &[])?;

    let dir = create_certificates()?;
    let [account, cert, key, ca] = ["upstream-user", "localhost.pem", "localhost.key", "ca.pem"]
        .map(|name| dir.join(name).to_string_lossy().into_owned());
    fs::write(&account, "PLAIN:user:secret")?;
    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"] {
        let (mut of_nodes, mut of_members) = (vec![("BATON_UPSTREAM_USER", &*account)], Vec::new());
        if protocol == "SASL_SSL" {
            of_nodes.extend([("BATON_KAFKA_CERT", &*cert), ("BATON_KAFKA_KEY", &*key)]);
            of_members.push(("KAFKA_CA", &*ca));
        }
        let common = format!("security.protocol={protocol}\nsasl.mechanism=PLAIN");
        let clients = [
            ("java", format!("{common}\nsasl.jaas.config={LOGIN}")),
            ("librdkafka", format!("{common}\nsasl.username=user\nsasl.password=secret")),
        ];
        let baton = Baton::start_with((kafka.address.ip(), sasl).into(), &of_nodes);
        let what = format!("{protocol}, a login lasts {REAUTHENTICATE_MS} ms");
        observe(baton, &admin, &what, &clients, &of_members)?;
    }
    Ok(())
}

/// Runs a group for each protocol of the `clients`, which are names and settings.
fn observe(
    baton: Baton,
    admin: &Admin,
    what: &str,
    clients: &[(&str, String)],
    env: &[(&str, &str)],
) -> Result<()> {
    let target = Target { addresses: baton.addresses.clone(), protocols: BOTH, upstream: None };
    let mut groups = Vec::new();
    for client in &CLIENTS {
        let Some((_, settings)) = clients.iter().find(|c| c.0 == client.name) else { continue };
        for protocol in client.protocols {
            let mut case = Case::new(client, protocol, &target, admin)?;
            case.env.extend(env.iter().map(|(name, value)| (name.to_string(), value.to_string())));
            case.env.push(("SETTINGS".into(), settings.clone()));
            groups.push(Group::start(&case)?);
        }
    }
    keep_partitions(&mut groups, what, || sleep(OBSERVED))?;
    // They still learn of changes.
    for mut group in groups {
        group.members.remove(0).close()?;
        wait_for_partitions(&mut group.members, PARTITIONS)?;
    }
    baton.delete_files();
    Ok(())
}
