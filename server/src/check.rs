//! Settings that a node accepts, but that cannot work. `baton config check` refuses them, `baton
//! serve` warns.

use crate::{
    security::Security,
    serve::{Addresses, Options},
    settings::doubt,
};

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
    problems.extend(options.kafka.clients.rule_problems());
    let principals = security.authenticator.as_ref().map(|a| a.check());
    problems.extend(principals.and_then(Result::err).map(|e| e.to_string()));
    problems.extend(secret(options));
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

/// The bytes of the secret must be equal on all nodes, so they are used as they are.
fn secret(options: &Options) -> Option<String> {
    let file = options.secret_file.as_ref()?;
    let bytes = std::fs::read(file).ok()?;
    let has_mark =
        [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"].iter().any(|m| bytes.starts_with(m));
    has_mark.then(|| {
        format!(
            "the secret in {} begins with a byte order mark, which counts as part of it: use a \
             copy of the same file on all nodes, or save it without the mark on all nodes at once",
            file.display()
        )
    })
}
