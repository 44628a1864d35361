//! TLS of nodes and clients.
//!
//! A node has one certificate for all its listeners, and presents it to other nodes too. With a CA,
//! nodes accept only each other's certificates, and clients may identify themselves with one.

use crate::{
    FileError,
    certificates::{Expiration, NodeCertificate, explained},
    reload::Reloaded,
    text::decode_text,
    version_1,
};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::{CryptoProvider, ring, ring::kx_group},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::{Acceptor, NoServerSessionStorage, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{
    any::Any,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + Any {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + Any> Stream for S {}
pub type BoxStream = Box<dyn Stream>;

/// The host name that a client asks for in the first record of a TLS connection.
pub fn requested_host(mut record: &[u8]) -> Option<String> {
    let mut acceptor = Acceptor::default();
    while !record.is_empty() {
        acceptor.read_tls(&mut record).ok().filter(|length| *length > 0)?;
    }
    Some(acceptor.accept().ok()??.client_hello().server_name()?.to_owned())
}

/// Time limit for a handshake with a client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// PEM files of a node.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The certificate, followed by intermediate certificates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CA of the nodes and of client certificates.
    pub ca: Option<PathBuf>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeTls")
    }
}

/// TLS of a node. Changed files are in use for new connections after [`reload`](Self::reload).
pub struct NodeTls(Reloaded<Configs>);

struct Configs {
    clients: Arc<ServerConfig>,
    /// Incoming and outgoing connections between nodes. `None` without a CA.
    peers: Option<(Arc<ServerConfig>, Arc<ClientConfig>)>,
    file: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    authorities: Option<(PathBuf, Arc<RootCertStore>)>,
    expirations: Vec<Expiration>,
}

impl Configs {
    fn certificate(&self) -> NodeCertificate<'_> {
        let authorities = self.authorities.as_ref();
        NodeCertificate {
            file: &self.file,
            chain: &self.chain,
            authorities: authorities.map(|(file, roots)| (file.as_path(), roots.as_ref())),
        }
    }
}

impl NodeTls {
    pub fn open(files: TlsFiles) -> Result<Self, FileError> {
        let mut paths = vec![files.certificate.clone(), files.key.clone()];
        paths.extend(files.ca.clone());
        let parse = move |contents: &[Vec<u8>], previous: Option<&Configs>| {
            let new = configs(&files, contents)?;
            // A certificate that nobody accepts does not replace one that works.
            if previous.is_some_and(|p| p.certificate().check(&provider()).is_ok()) {
                new.certificate().check(&provider())?;
            }
            Ok(new)
        };
        Reloaded::open(paths, parse).map(Self)
    }

    /// Whether clients and other nodes can accept the certificate now. The error says why not.
    pub fn check(&self) -> Result<(), FileError> {
        self.0.get().certificate().check(&provider())
    }

    /// Whether the certificate is valid for the host of `address`, which others connect to.
    pub fn check_address(&self, address: &str) -> Result<(), FileError> {
        let host = server_name(address).map_err(|e| FileError(e.to_string()))?;
        self.0.get().certificate().check_host(&host)
    }

    /// When the node's certificate and the CA that has signed it expire.
    pub fn expirations(&self) -> Vec<Expiration> {
        self.0.get().expirations.clone()
    }

    /// Reads the files again. Returns those whose change is refused.
    pub fn reload(&self) -> Vec<PathBuf> {
        self.0.reload()
    }

    /// Whether connections between nodes use TLS.
    pub fn covers_peers(&self) -> bool {
        self.0.get().peers.is_some()
    }

    /// Accepts a client. Returns the DNS names in its certificate, if it has one. A certificate
    /// without such a name has the name [`NO_DNS_NAME`].
    pub async fn accept<S: Stream>(
        &self,
        stream: S,
    ) -> io::Result<(server::TlsStream<S>, Vec<String>)> {
        let accept = TlsAcceptor::from(self.0.get().clients.clone()).accept(stream);
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, accept)
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
            .map_err(|e| explained(e, false))?;
        let names = stream.get_ref().1.peer_certificates().and_then(|c| c.first()).map(dns_names);
        Ok((stream, names.unwrap_or_default()))
    }

    /// Accepts another node. Its certificate must be from the CA.
    pub async fn accept_peer<S: Stream>(&self, stream: S) -> io::Result<server::TlsStream<S>> {
        let (server, _) = self.0.get().peers.clone().ok_or_else(no_ca)?;
        TlsAcceptor::from(server).accept(stream).await.map_err(|e| explained(e, false))
    }

    /// Connects to another node. Its certificate must be from the CA and valid for the host in
    /// `address`.
    pub async fn connect_peer<S: Stream>(
        &self,
        stream: S,
        address: &str,
    ) -> io::Result<client::TlsStream<S>> {
        let (_, client) = self.0.get().peers.clone().ok_or_else(no_ca)?;
        let connect = TlsConnector::from(client).connect(server_name(address)?, stream);
        connect.await.map_err(|e| explained(e, false))
    }
}

fn no_ca() -> io::Error {
    io::Error::other("connections between nodes need a CA")
}

/// PEM files of a client.
#[derive(Clone, Debug, Default)]
pub struct ClientTlsFiles {
    /// The trusted CAs. `None`: those of the operating system.
    pub ca: Option<PathBuf>,
    /// A certificate and its key, for servers that ask for one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// TLS of a client. Changed files are in use for new connections after [`reload`](Self::reload).
pub struct ClientTls(Reloaded<Client>);

struct Client {
    config: Arc<ClientConfig>,
    /// The operating system has no CA.
    trusts_nobody: bool,
    expiration: Option<Expiration>,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

impl ClientTls {
    pub fn open(files: ClientTlsFiles) -> Result<Self, FileError> {
        let identity = files.identity.iter().flat_map(|(certificate, key)| [certificate, key]);
        let paths = identity.chain(&files.ca).cloned().collect();
        let parse = move |contents: &[Vec<u8>], _: Option<&Client>| {
            let roots = match &files.ca {
                Some(ca) => roots(ca, &contents[contents.len() - 1])?,
                None => system_roots(),
            };
            let identity = files.identity.as_ref();
            let identity = identity.map(|(certificate, key)| {
                Identity::parse((certificate, &contents[0]), (key, &contents[1]))
            });
            let identity = identity.transpose()?;
            Ok(Client {
                trusts_nobody: roots.is_empty(),
                config: Arc::new(client_config(roots, identity.as_ref())?),
                expiration: identity.and_then(|i| Expiration::of_chain(i.file, &i.chain)),
            })
        };
        Reloaded::open(paths, parse).map(Self)
    }

    /// Reads the files again. Returns those whose change is refused.
    pub fn reload(&self) -> Vec<PathBuf> {
        self.0.reload()
    }

    /// When the certificate of the client ends, if it has one.
    pub fn expiration(&self) -> Option<Expiration> {
        self.0.get().expiration.clone()
    }

    /// Starts TLS on a connection to `address` (`host:port`).
    pub async fn connect<S: Stream>(
        &self,
        stream: S,
        address: &str,
    ) -> io::Result<client::TlsStream<S>> {
        let client = self.0.get();
        let connect =
            TlsConnector::from(client.config.clone()).connect(server_name(address)?, stream);
        connect.await.map_err(|e| explained(e, client.trusts_nobody))
    }
}

/// The host of `host:port` or `[host]:port`.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // A host name may end with a dot, a name in a certificate never does.
    let host = host.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.');
    ServerName::try_from(host.to_string()).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{host} is not a host name"))
    })
}

/// The provider of this build. A program may contain others, so the default is not certain.
#[expect(deprecated, reason = "aws-lc-rs has post-quantum algorithms, but is slow to build")]
fn provider() -> Arc<CryptoProvider> {
    // A client sends a key for the first group, and nodes do not accept P-384.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

/// A rustls server chooses P-384 whenever both sides have it, whatever their order. That takes
/// another round trip, and several times the CPU time. TLS 1.3 requires every client to have P-256.
fn server_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

fn unusable(file: &Path, e: &dyn fmt::Display) -> FileError {
    FileError(format!("cannot use {}: {e}", file.display()))
}

/// A certificate with its key.
struct Identity<'a> {
    file: &'a Path,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl<'a> Identity<'a> {
    /// Reads both from files with these contents.
    fn parse(certificate: (&'a Path, &[u8]), key: (&Path, &[u8])) -> Result<Self, FileError> {
        let chain = certificates(certificate.0, certificate.1)?;
        let key = private_key(key.1).map_err(|why| unusable(key.0, &why))?;
        Ok(Self { file: certificate.0, chain, key })
    }
}

/// Reads a key. The error does not contain any of it.
fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    let text = decode_text(pem);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if text.trim().is_empty() {
            "it is empty"
        } else if text.contains("ENCRYPTED") {
            "the private key is encrypted, and a node cannot ask for its password: decrypt it with \
             `openssl pkey -in FILE -out NEW_FILE`, and protect the new file"
        } else if text.contains("-----BEGIN CERTIFICATE-----") {
            "it contains no private key in PEM format, but a certificate: the key is in another file"
        } else {
            "it contains no private key in PEM format"
        }
    })
}

fn client_config(
    roots: impl Into<Arc<RootCertStore>>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, FileError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| FileError(e.to_string()))?
        .with_root_certificates(roots);
    let Some(Identity { file, chain, key }) = identity else {
        return Ok(config.with_no_client_auth());
    };
    let Some(public_key) = chain.first().and_then(version_1::public_key) else {
        let config = config.with_client_auth_cert(chain.clone(), key.clone_key());
        return config.map_err(|e| unusable(file, &e));
    };
    // rustls cannot read such a certificate, but can present it.
    let key = provider().key_provider.load_private_key(key.clone_key());
    let key = key.map_err(|e| unusable(file, &e))?;
    if key.public_key().is_some_and(|own| own != public_key) {
        return Err(unusable(file, &"the private key belongs to another certificate"));
    }
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key));
    Ok(config.with_client_cert_resolver(Arc::new(identity)))
}

fn configs(files: &TlsFiles, contents: &[Vec<u8>]) -> Result<Configs, FileError> {
    let identity = Identity::parse((&files.certificate, &contents[0]), (&files.key, &contents[1]))?;
    let server = |verifier| -> Result<Arc<ServerConfig>, FileError> {
        let mut config = ServerConfig::builder_with_provider(server_provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| FileError(e.to_string()))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(identity.chain.clone(), identity.key.clone_key())
            .map_err(|e| unusable(&files.certificate, &e))?;
        // A resumed session would accept a certificate that has expired meanwhile.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    };
    let with = |clients, peers, authorities, ca: Option<Expiration>| Configs {
        clients,
        peers,
        file: files.certificate.clone(),
        chain: identity.chain.clone(),
        authorities,
        expirations: Expiration::of_chain(identity.file, &identity.chain)
            .into_iter()
            .chain(ca)
            .collect(),
    };
    let Some(ca) = &files.ca else {
        return Ok(with(server(WebPkiClientVerifier::no_client_auth())?, None, None, None));
    };
    let authorities = certificates(ca, &contents[2])?;
    let ends = Expiration::of_authorities(ca, &authorities, &identity.chain);
    let roots = Arc::new(roots(ca, &contents[2])?);
    let verifier = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
    let others = verifier().allow_unauthenticated().build().map_err(|e| unusable(ca, &e))?;
    let algorithms = provider().signature_verification_algorithms;
    let optional = Arc::new(version_1::Verifier { others, authorities, algorithms });
    let required = verifier().build().map_err(|e| unusable(ca, &e))?;
    let client = client_config(roots.clone(), Some(&identity))?;
    let peers = Some((server(required)?, Arc::new(client)));
    Ok(with(server(optional)?, peers, Some((ca.clone(), roots)), ends))
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn certificates(file: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = decode_text(pem);
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).filter_map(Result::ok);
    let chain: Vec<_> = found.collect();
    if chain.is_empty() {
        let why = if text.trim().is_empty() { "is empty" } else { "is a file of another kind" };
        let name = file.display();
        return Err(FileError(format!("{name} contains no certificate in PEM format: it {why}")));
    }
    Ok(chain)
}

fn roots(file: &Path, pem: &[u8]) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file, pem)? {
        roots.add(certificate).map_err(|e| unusable(file, &e))?;
    }
    Ok(roots)
}

/// Stands for the names of a client certificate that has no DNS name. No principal has this name.
pub const NO_DNS_NAME: &str = "";

fn dns_names(certificate: &CertificateDer) -> Vec<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate);
    let names: Vec<String> =
        certificate.map(|c| c.valid_dns_names().map(String::from).collect()).unwrap_or_default();
    if names.is_empty() { vec![NO_DNS_NAME.into()] } else { names }
}
