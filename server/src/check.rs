//! Settings that a node accepts, but that cannot work or look like a mistake. `baton serve` warns
//! of both, `baton config check` refuses the first kind.

use crate::{
    kafka,
    security::Security,
    serve::{Addresses, Options},
    settings::doubt,
};
use baton_security::{ClusterSecret, ONLY};

/// Problems and warnings, for the log of a node that starts.
pub fn findings(options: &Options, security: &Security, addresses: &Addresses) -> Vec<String> {
    [problems(options, security, addresses), warnings(options, security, addresses)].concat()
}

/// What is wrong with settings that each have a valid form.
pub fn problems(options: &Options, security: &Security, addresses: &Addresses) -> Vec<String> {
    let own = [&options.http, &addresses.advertise, &addresses.peer];
    let kafka = options.kafka.upstream.iter().chain(&options.kafka.clients.kafka_domain);
    let others = options.peers.values().chain(kafka);
    let mut problems: Vec<String> =
        own.into_iter().chain(others).filter_map(|a| doubt(a)).collect();
    problems.sort();
    problems.dedup();
    problems.extend(certificate(options, security, addresses));
    problems.extend(options.kafka.clients.problem(security));
    let principals = security.authenticator.as_ref().map(|a| a.check());
    problems.extend(principals.and_then(Result::err).map(|e| e.to_string()));
    problems
}

fn certificate(options: &Options, security: &Security, addresses: &Addresses) -> Option<String> {
    let tls = security.tls.as_ref()?;
    // Other nodes connect to the address in --peers, which can differ from the one of the listener.
    let peer = options.peers.get(&options.node_id).filter(|_| security.protects_peers());
    let addresses = [Some(&addresses.advertise), peer];
    let checked = tls.check().and_then(|()| {
        addresses.into_iter().flatten().try_for_each(|address| tls.check_address(address))
    });
    checked.err().map(|e| e.to_string())
}

/// Secrets, passwords and access that may not be what their author thinks.
pub fn warnings(options: &Options, security: &Security, addresses: &Addresses) -> Vec<String> {
    let secret = options.secret_file.iter().filter_map(|file| {
        let why = ClusterSecret::doubt(&std::fs::read(file).ok()?)?;
        Some(format!("--secret-file {} {why}. Use the same bytes on all nodes", file.display()))
    });
    let open = addresses.open_listeners.iter().cloned();
    secret
        .chain(kafka::doubts(&options.kafka))
        .chain(open)
        .chain(unlimited_reads(security))
        .collect()
}

fn unlimited_reads(security: &Security) -> Option<String> {
    let names = Vec::from_iter(security.authenticator.as_ref()?.members_reading_all());
    (!names.is_empty()).then(|| {
        format!(
            "these members have prefixes, but can read all groups: {}. To limit their reads, write \
             {ONLY} before their prefixes. Do that only after `baton upgrade finish`, because a node \
             of version 0.9 would end their leases",
            names.join(", ")
        )
    })
}

/// Prints the result of `baton config check` for settings without errors.
pub fn report(source: &str, warnings: &[String], output: baton_cli::Output) {
    let lines = warnings.iter().map(|warning| format!("warning: {warning}\n"));
    let text = format!("{}{source}: no errors", lines.collect::<String>());
    output.print(&serde_json::json!({"source": source, "warnings": warnings}), &text);
}
