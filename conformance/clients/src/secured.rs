//! A cluster that demands authentication and has access rules, with Baton and directly.

use crate::{
    baton::Baton,
    kafka::{COMMAND_TIMEOUT, Kafka, OLD_JAVA},
    languages::{self, BOTH, CLASSIC, succeed},
};
use anyhow::{Result, bail};
use baton_process_tests::launcher::{TempDir, baton, try_output};
use std::{env, fs, path::Path, time::Instant};

/// How the users authenticate.
const LOGINS: [&str; 3] = ["password", "token", "certificate"];
/// The users of `secured.py`.
const USERS: [&str; 6] =
    ["owner", "no-transaction", "no-topic", "describes-topic", "no-group", "describes-group"];

/// The settings of Kafka. Only the user `admin` exists at first. Later lines replace earlier ones.
fn settings(port: u16, certificates: &Path) -> Vec<String> {
    let admin = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                 username=\"admin\" password=\"secret\" user_admin=\"secret\" \
                 user_no-topic=\"secret\";";
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let token = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                 unsecuredLoginStringClaim_sub=\"admin\";";
    let (controller, tls, dir) = (port + 1, port + 2, certificates.display());
    let text = format!(
        "listeners=SASL_PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{tls},\
         CONTROLLER://127.0.0.1:{controller}\n\
         listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL,\
         CONTROLLER:SASL_PLAINTEXT\n\
         ssl.client.auth=required\n\
         ssl.principal.mapping.rules={RULE}\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={dir}/keystore.pem\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={dir}/ca.pem\n\
         inter.broker.listener.name=SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\n\
         sasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.sasl_plaintext.plain.sasl.jaas.config={admin}\n\
         listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config={scram}\n\
         listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config={scram}\n\
         listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config={token}\n\
         listener.name.controller.sasl.enabled.mechanisms=PLAIN\n\
         listener.name.controller.plain.sasl.jaas.config={admin}\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:admin\n\
         group.initial.rebalance.delay.ms=0"
    );
    text.lines().map(Into::into).collect()
}

/// Fails if a user may do more or less through Baton than directly.
pub fn run(version: &str, port: u16) -> Result<()> {
    if version.starts_with('3') && env::var_os(OLD_JAVA).is_none() {
        bail!("Kafka {version} cannot use SASL on Java 25: set {OLD_JAVA} to the java of a JDK 17");
    }
    println!("| {version} | starting Kafka with ACLs ...");
    let certificates = create_certificates()?;
    let kafka = Kafka::start(version, port, &settings(port, &certificates))?;
    let (address, with_tls) = (kafka.address.to_string(), format!("127.0.0.1:{}", port + 2));
    execute(&["prepare", &address], "password", &certificates)?;
    let account = certificates.join("upstream-user");
    fs::write(&account, "SCRAM-SHA-256:baton:secret")?;
    let protocols = if version.starts_with('3') { CLASSIC } else { BOTH };
    for login in LOGINS {
        println!("| {version} | users and access rules, {login} ...");
        let began = Instant::now();
        let file = |name: &str| certificates.join(name).to_string_lossy().into_owned();
        let with_certificates = [
            ("BATON_KAFKA_CERT", file("localhost.pem")),
            ("BATON_KAFKA_KEY", file("localhost.key")),
            ("BATON_KAFKA_CA", file("ca.pem")),
            ("BATON_KAFKA_ACCOUNTS", file("accounts")),
        ];
        let mut env = vec![("BATON_UPSTREAM_USER", file("upstream-user"))];
        let mut kafka_address = &address;
        if login == "certificate" {
            env.extend(with_certificates);
            kafka_address = &with_tls;
        }
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let baton = Baton::start_at(kafka.address, port + 8, &env);
        let args = [&["compare", kafka_address, &baton.addresses], protocols].concat();
        execute(&args, login, &certificates)?;
        baton.delete_files();
        let seconds = began.elapsed().as_secs_f32();
        println!("| {version} | users and access rules, {login}: {seconds:.1} s");
    }
    Ok(())
}

/// The name in a certificate is that of the user, for Kafka and for Baton.
const RULE: &str = "RULE:^CN=([^,]+)$/$1/";

/// Makes the certificates of Kafka, of Baton and of all users, and the accounts of the users.
pub fn create_certificates() -> Result<TempDir> {
    let dir = TempDir::new("certificates");
    let baton = |args: &[&str]| succeed(baton(&["certificate"]).args(args).arg("--out").arg(&*dir));
    baton(&["ca"])?;
    let ca = dir.to_string_lossy();
    baton(&["node", "localhost", "127.0.0.1", "--ca", &ca])?;
    let mut accounts = format!("{RULE}\n");
    for user in USERS {
        baton(&["client", user, "--ca", &ca])?;
        let mechanism = match user {
            "owner" => "SCRAM-SHA-512",
            "no-topic" => "PLAIN",
            _ => "SCRAM-SHA-256",
        };
        accounts += &format!("{mechanism}:{user}:secret\n");
    }
    fs::write(dir.join("accounts"), accounts)?;
    let read = |name| fs::read_to_string(dir.join(name));
    fs::write(dir.join("keystore.pem"), read("localhost.key")? + &read("localhost.pem")?)?;
    Ok(dir)
}

/// Runs `secured.py`. When a user lacks a right, librdkafka crashes at times. Then another process
/// tries again, with other groups.
fn execute(args: &[&str], login: &str, certificates: &Path) -> Result<()> {
    for _ in 0..3 {
        let mut command = languages::secured()?;
        command.args(args).env("LOGIN", login).env("CERTIFICATES", certificates);
        let output = try_output(&mut command, COMMAND_TIMEOUT)?;
        match output.status.code() {
            Some(0) => return Ok(()),
            Some(_) => bail!("{}", String::from_utf8_lossy(&output.stderr).trim_end()),
            None => println!("secured.py has crashed: {}", output.status),
        }
    }
    bail!("secured.py has crashed three times")
}
