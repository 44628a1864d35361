//! Handshakes that succeed, and those that must not.

use baton_security::{
    ClientTls, ClientTlsFiles, NodeTls, TlsFiles, is_refused_certificate,
    test_ca::{CertifiedKey, TestCa},
};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::SingleCertAndKey,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

struct Dir(PathBuf);
impl Dir {
    fn new() -> Dir {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("baton-tls-{}-{number}", std::process::id()));
        fs::create_dir_all(&path).expect("a directory");
        Dir(path)
    }
    fn node(&self, ca: &TestCa, issued: &CertifiedKey) -> NodeTls {
        NodeTls::open(ca.write(&self.0, issued).expect("written")).expect("valid files")
    }
}
impl Drop for Dir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn node(ca: &TestCa, issued: &CertifiedKey) -> NodeTls {
    Dir::new().node(ca, issued)
}

/// Connects one node to another. Both sides must send a byte, because with TLS 1.3 the connecting
/// side learns only then that its certificate was refused.
async fn connect(from: &NodeTls, to: &NodeTls) -> (io::Result<()>, io::Result<()>) {
    let (a, b) = duplex(1 << 16);
    let connecting = async {
        let mut stream = from.connect_peer(a, "localhost:1").await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    };
    let accepting = async {
        let mut stream = to.accept_peer(b).await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    };
    tokio::join!(connecting, accepting)
}

fn client(ca: Option<&Path>) -> ClientTls {
    let files = ClientTlsFiles { ca: ca.map(Into::into), identity: None };
    ClientTls::open(files).expect("a valid file")
}

async fn connect_client(ca: Option<&Path>, to: &NodeTls, address: &str) -> io::Result<()> {
    let (a, b) = duplex(1 << 16);
    let client = client(ca);
    let (connected, _) = tokio::join!(client.connect(a, address), to.accept(b));
    connected.map(drop)
}

#[tokio::test]
async fn a_node_accepts_the_first_key_exchange_and_avoids_the_expensive_one() {
    let ca = TestCa::new().expect("a CA");
    let node = node(&ca, &ca.issue(&["localhost"]).expect("a certificate"));
    let (a, b) = duplex(1 << 16);
    let (_, accepted) = tokio::join!(node.connect_peer(a, "localhost:1"), node.accept_peer(b));
    let accepted = accepted.expect("a handshake");
    let session = accepted.get_ref().1;
    let group = session.negotiated_key_exchange_group().expect("a key exchange");
    assert_eq!(group.name(), rustls::NamedGroup::X25519);
    assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
}

#[tokio::test]
async fn nodes_of_one_ca_connect() {
    let ca = TestCa::new().expect("a CA");
    let issue = || ca.issue(&["localhost"]).expect("a certificate");
    let (connected, accepted) = connect(&node(&ca, &issue()), &node(&ca, &issue())).await;
    connected.expect("connected");
    accepted.expect("accepted");
}

#[tokio::test]
async fn expired_and_foreign_certificates_are_refused() {
    let (ca, foreign) = (TestCa::new().expect("a CA"), TestCa::new().expect("a CA"));
    let good = node(&ca, &ca.issue(&["localhost"]).expect("a certificate"));
    for (bad, reason) in [
        (ca.issue_expired(&["localhost"]), "xpired"),
        (foreign.issue(&["localhost"]), "BadSignature"),
    ] {
        let bad = node(&ca, &bad.expect("a certificate"));
        let (_, accepted) = connect(&bad, &good).await;
        let error = accepted.expect_err("the connecting node is refused").to_string();
        assert!(error.contains(reason), "{error}");
        let (connected, _) = connect(&good, &bad).await;
        let error = connected.expect_err("the accepting node is refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn a_peer_without_a_certificate_is_refused() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new());
    let node = dir.node(&ca, &ca.issue(&["localhost"]).expect("a certificate"));
    let (a, b) = duplex(1 << 16);
    let client = client(Some(&dir.0.join("ca.pem")));
    let (_, accepted) = tokio::join!(client.connect(a, "localhost:1"), node.accept_peer(b));
    let error = accepted.expect_err("refused").to_string();
    assert!(error.contains("no certificates"), "{error}");
}

#[tokio::test]
async fn clients_check_the_ca_and_the_host() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new());
    let node = dir.node(&ca, &ca.issue(&["localhost", "127.0.0.1"]).expect("a certificate"));
    let file = dir.0.join("ca.pem");
    connect_client(Some(&file), &node, "localhost:1").await.expect("a known host");
    connect_client(Some(&file), &node, "127.0.0.1:1").await.expect("a known address");
    connect_client(Some(&file), &node, "example.com:1").await.expect_err("another host");
    connect_client(None, &node, "localhost:1").await.expect_err("an unknown CA");
}

#[tokio::test]
async fn a_client_presents_its_certificate() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new());
    let node = dir.node(&ca, &ca.issue(&["localhost"]).expect("a certificate"));
    let identity = Some((dir.0.join("cert.pem"), dir.0.join("key.pem")));
    let files = ClientTlsFiles { ca: Some(dir.0.join("ca.pem")), identity };
    let client = ClientTls::open(files).expect("valid files");
    let (a, b) = duplex(1 << 16);
    let (connected, accepted) = tokio::join!(client.connect(a, "localhost:1"), node.accept(b));
    connected.expect("connected");
    assert_eq!(accepted.expect("accepted").1, ["localhost"]);
}

#[tokio::test]
async fn certificates_are_replaced_while_the_node_runs() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new());
    let other = node(&ca, &ca.issue(&["localhost"]).expect("a certificate"));
    let node = dir.node(&ca, &ca.issue_expired(&["localhost"]).expect("a certificate"));
    assert!(connect(&other, &node).await.0.is_err());
    ca.issue(&["localhost"]).expect("a certificate").write(&dir.0).expect("written");
    assert!(connect(&other, &node).await.0.is_err(), "before the reload");
    node.reload();
    connect(&other, &node).await.0.expect("after the reload");
    // A key that does not belong to the certificate: the previous pair stays in use.
    fs::write(dir.0.join("key.pem"), ca.issue(&["x"]).expect("a certificate").key).expect("write");
    node.reload();
    connect(&other, &node).await.0.expect("with the previous key");
}

/// A file that `openssl x509 -req` has created without extensions, its key or its CA.
fn version_1(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/version_1").join(name)
}

/// A node that trusts the CA of [`version_1`]. Its own CA is in the directory.
fn node_for_version_1(dir: &Dir) -> NodeTls {
    let ca = TestCa::new().expect("a CA");
    let files = ca.write(&dir.0, &ca.issue(&["localhost"]).expect("issued")).expect("written");
    NodeTls::open(TlsFiles { ca: Some(version_1("ca.pem")), ..files }).expect("valid files")
}

#[tokio::test]
async fn a_client_may_present_a_certificate_of_version_1() {
    let dir = Dir::new();
    let node = node_for_version_1(&dir);
    let open = |key| {
        let identity = Some((version_1("client.pem"), key));
        ClientTls::open(ClientTlsFiles { ca: Some(dir.0.join("ca.pem")), identity })
    };
    assert!(open(dir.0.join("key.pem")).is_err(), "it is the key of another certificate");
    let (client, (a, b)) = (open(version_1("client.key")).expect("valid files"), duplex(1 << 16));
    let (_connected, accepted) = tokio::join!(client.connect(a, "localhost:1"), node.accept(b));
    assert_eq!(accepted.expect("accepted").1, [""], "it has a certificate without a DNS name");
}

#[tokio::test]
#[expect(deprecated, reason = "it is the provider that Baton uses")]
async fn a_certificate_of_version_1_needs_its_ca_its_key_and_a_valid_date() {
    let dir = Dir::new();
    let node = node_for_version_1(&dir);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.0.join("ca.pem")).expect("PEM")).expect("a CA");
    for version in rustls::ALL_VERSIONS {
        for (name, key, refusal) in [
            ("client.pem", version_1("client.key"), None),
            ("client.pem", version_1("other.key"), Some("BadSignature")),
            ("forged.pem", version_1("client.key"), Some("UnknownIssuer")),
            ("expired.pem", version_1("client.key"), Some("Expired")),
        ] {
            let chain = vec![CertificateDer::from_pem_file(version_1(name)).expect("PEM")];
            let key = PrivateKeyDer::from_pem_file(key).expect("PEM");
            let key = provider.key_provider.load_private_key(key).expect("a key");
            let identity = SingleCertAndKey::from(rustls::sign::CertifiedKey::new(chain, key));
            let config = rustls::ClientConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[version])
                .expect("supported")
                .with_root_certificates(roots.clone())
                .with_client_cert_resolver(Arc::new(identity));
            let (a, b) = duplex(1 << 16);
            let host = "localhost".try_into().expect("a host name");
            let connect = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(host, a);
            let (_connected, accepted) = tokio::join!(connect, node.accept(b));
            match (accepted, refusal) {
                (Ok(_), None) => {}
                (Err(error), Some(word)) if error.to_string().contains(word) => {
                    assert!(is_refused_certificate(&error));
                }
                (other, _) => panic!("{name}, {version:?}: {:?}", other.map(drop)),
            }
        }
    }
}

#[test]
fn only_a_complete_hello_names_a_host() {
    #[expect(deprecated, reason = "the nodes use this provider")]
    let provider = rustls::crypto::ring::default_provider().into();
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    // More than rustls reads at once.
    config.alpn_protocols = vec![vec![b'x'; 250]; 20];
    let host = "n1.example.com".try_into().unwrap();
    let mut hello = Vec::new();
    rustls::ClientConnection::new(config.into(), host).unwrap().write_tls(&mut hello).unwrap();
    assert_eq!(baton_security::requested_host(&hello).as_deref(), Some("n1.example.com"));
    for length in [0, 5, 100, hello.len() - 1] {
        assert_eq!(baton_security::requested_host(&hello[..length]), None, "{length}");
    }
}
