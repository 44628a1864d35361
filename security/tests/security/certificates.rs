//! Certificates that cannot work are found before a connection fails.

use baton_security::{
    ClientTls, ClientTlsFiles, NodeTls, TlsFiles,
    authority::{Authority, Holder},
    test_ca::{
        CertifiedKey, TestCa,
        rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa, date_time_ymd},
    },
};
use std::{fs, path::PathBuf, time::Duration};

struct Dir(PathBuf);

impl Dir {
    fn new(name: &str) -> Dir {
        let path =
            std::env::temp_dir().join(format!("baton-certificates-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a directory");
        Dir(path)
    }

    fn open(&self, ca: &TestCa, issued: &CertifiedKey) -> NodeTls {
        NodeTls::open(ca.write(&self.0, issued).expect("written")).expect("valid files")
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn the_cause_is_named() {
    let (ca, foreign, dir) =
        (TestCa::new().expect("a CA"), TestCa::new().expect("a CA"), Dir::new("cause"));
    let names = ["node1"];
    let usage = |usage| move |p: &mut _| set_usage(p, usage);
    for (issued, expected) in [
        (ca.issue(&names), None),
        (ca.issue_with(&names, |p| p.extended_key_usages.clear()), None),
        (ca.issue_expired(&names), Some("expired on 2021-01-01")),
        (
            ca.issue_with(&names, |p| p.not_before = date_time_ymd(2900, 1, 1)),
            Some("not valid until 2900-01-01"),
        ),
        (ca.issue(&[]), Some("no subjectAltName")),
        (ca.issue_with(&names, usage(ExtendedKeyUsagePurpose::ServerAuth)), Some("clientAuth")),
        (ca.issue_with(&names, usage(ExtendedKeyUsagePurpose::ClientAuth)), Some("serverAuth")),
        (
            ca.issue_with(&names, |p| p.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
            Some("is a CA"),
        ),
        (foreign.issue(&names), Some("is not signed by the CA in")),
    ] {
        let found =
            dir.open(&ca, &issued.expect("a certificate")).check().map_err(|e| e.to_string());
        match expected {
            None => assert_eq!(found, Ok(())),
            Some(words) => {
                let error = found.expect_err(words);
                assert!(error.contains(words) && error.contains("cert.pem"), "{words}: {error}");
            }
        }
    }
}

fn set_usage(
    params: &mut baton_security::test_ca::rcgen::CertificateParams,
    usage: ExtendedKeyUsagePurpose,
) {
    params.extended_key_usages = vec![usage];
}

#[test]
fn a_certificate_that_cannot_work_does_not_replace_one_that_does() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new("reload"));
    let tls = dir.open(&ca, &ca.issue(&["node1"]).expect("a certificate"));
    let ends = tls.expirations();
    assert_eq!(ends.len(), 2, "the certificate and its CA");
    assert!(ends.iter().all(|e| (363..=365).contains(&e.days_left())), "{ends:?}");

    ca.issue_expired(&["node1"]).expect("a certificate").write(&dir.0).expect("written");
    tls.reload();
    tls.check().expect("the previous certificate is in use");
    assert_eq!(tls.expirations(), ends);

    ca.issue(&["node2"]).expect("a certificate").write(&dir.0).expect("written");
    tls.reload();
    tls.check_address("node2.:7700").expect("the new certificate is in use");
    assert!(tls.check_address("node1:7700").is_err());
}

#[test]
fn the_ca_that_signed_the_certificate_decides_when_the_ca_file_expires() {
    let day = Duration::from_secs(24 * 3_600);
    let create = |days| Authority::create("Baton CA", days * day).expect("a CA").0;
    let (old, new, foreign, dir) = (create(10), create(100), create(1), Dir::new("in-use"));
    let days_left = |issuer: &Authority, trusted: [&Authority; 2]| {
        let issued = issuer.issue(Holder::Node, &["node1"], 365 * day).expect("a certificate");
        issued.write(&dir.0).expect("written");
        let ca = dir.0.join("ca.pem");
        fs::write(&ca, trusted.map(Authority::certificate).concat()).expect("written");
        let (certificate, key) = (dir.0.join("cert.pem"), dir.0.join("key.pem"));
        let tls = NodeTls::open(TlsFiles { certificate, key, ca: Some(ca) }).expect("valid files");
        tls.expirations()[1].days_left()
    };
    for trusted in [[&old, &new], [&new, &old]] {
        assert!((9..=10).contains(&days_left(&old, trusted)));
        assert!((99..=100).contains(&days_left(&new, trusted)));
        assert!((99..=100).contains(&days_left(&foreign, trusted)), "CAs only for clients");
    }
}

#[test]
fn files_of_other_kinds_and_editors_are_recognized() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new("files"));
    let issued = ca.issue(&["node1"]).expect("a certificate");
    let files = ca.write(&dir.0, &issued).expect("written");
    let open = || NodeTls::open(files.clone()).map_err(|e| e.to_string());
    let TlsFiles { certificate, key, ca: Some(authorities) } = &files else { panic!("no CA") };
    let encrypted = issued.key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    for (file, text, words) in [
        (key, encrypted.as_str(), "decrypt it with `openssl pkey"),
        (key, &issued.certificate, "the key is in another file"),
        (key, "", "it is empty"),
        (certificate, &issued.key, "contains no certificate"),
        (certificate, "\n", "it is empty"),
        (authorities, "", "it is empty"),
    ] {
        let before = fs::read(file).expect("the file");
        fs::write(file, text).expect("written");
        let error = open().expect_err(words);
        assert!(error.contains(words) && error.contains(&file.display().to_string()), "{error}");
        assert!(!error.contains("BEGIN PRIVATE KEY-----\n"), "no key in an error");
        fs::write(file, before).expect("written");
    }
    // Notepad, and an old Mac.
    for (file, end) in [(certificate, "\r\n"), (key, "\r"), (authorities, "\r\n")] {
        let text = fs::read_to_string(file).expect("the file").replace('\n', end);
        fs::write(file, format!("\u{feff}{text}")).expect("written");
    }
    open().expect("valid files").check().expect("a valid certificate");
}

#[test]
fn an_authority_continues_with_its_files() {
    let valid = Duration::from_secs(10 * 24 * 3_600);
    let (first, key) = Authority::create("My CA, Inc. ü", valid).expect("a CA");
    let again = Authority::open(first.certificate(), &key).expect("the same CA");
    let issued = again.issue(Holder::Node, &["node1", "10.0.0.1", "::1"], valid).expect("issued");
    let dir = Dir::new("authority");
    issued.write(&dir.0).expect("written");
    fs::write(dir.0.join("ca.pem"), first.certificate()).expect("written");
    let path = |name: &str| dir.0.join(name);
    let files =
        TlsFiles { certificate: path("cert.pem"), key: path("key.pem"), ca: Some(path("ca.pem")) };
    let tls = NodeTls::open(files).expect("valid files");
    tls.check().expect("signed by the CA");
    for address in ["node1:1", "10.0.0.1:1", "[::1]:1"] {
        tls.check_address(address).expect(address);
    }
}

#[tokio::test]
async fn a_client_names_the_cause() {
    let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new("client"));
    let own_ca = |p: &mut baton_security::test_ca::rcgen::CertificateParams| {
        p.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
    };
    let foreign = TestCa::new().expect("a CA");
    for (issued, words) in [
        (ca.issue_with(&["node1"], own_ca), "is a CA, as created by `openssl req -x509`"),
        (foreign.issue(&["node1"]), "is not"),
    ] {
        let node = dir.open(&ca, &issued.expect("a certificate"));
        let files = ClientTlsFiles { ca: Some(dir.0.join("ca.pem")), identity: None };
        let client = ClientTls::open(files).expect("a valid file");
        let (a, b) = tokio::io::duplex(1 << 16);
        let (connected, _) = tokio::join!(client.connect(a, "node1:1"), node.accept(b));
        let error = connected.expect_err(words).to_string();
        assert!(error.contains(words) || error.contains("BadSignature"), "{error}");
    }
}
