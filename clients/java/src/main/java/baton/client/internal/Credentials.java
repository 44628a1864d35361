package baton.client.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.function.Consumer;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManagerFactory;

/** The API token and the CA. A wrong one is an {@link IllegalArgumentException} at the start. */
public final class Credentials {
  private final Path ca;
  private final Path file;
  private volatile SSLContext tls;
  private String token;
  private boolean hasWarned;

  /** The paths can be null, and the token empty. */
  public Credentials(Path ca, String token, Path file) {
    tls = ca == null ? null : trust(ca);
    this.ca = ca;
    this.file = file;
    try {
      this.token = clean(file == null ? token : read(file));
    } catch (IOException e) {
      throw new IllegalArgumentException("the API token cannot be used: " + e.getMessage(), e);
    }
  }

  /** Reads the file again. While that fails, the last token is used. */
  synchronized String token(Consumer<String> warn) {
    try {
      String current = file == null ? token : clean(read(file));
      // A file that is being rewritten is empty for a moment.
      token = current.isEmpty() ? token : current;
      hasWarned = false;
    } catch (IOException e) {
      if (!hasWarned) {
        warn.accept("cannot read the token file, using the last token: " + e.getMessage());
      }
      hasWarned = true;
    }
    return token;
  }

  /** Verifies the certificate and the host name. After a failure, the CA file is read again. */
  Socket startTls(Socket plain, String host) throws IOException {
    SSLSocketFactory factory =
        ca == null ? (SSLSocketFactory) SSLSocketFactory.getDefault() : tls.getSocketFactory();
    SSLSocket socket = (SSLSocket) factory.createSocket(plain, host, plain.getPort(), true);
    SSLParameters parameters = socket.getSSLParameters();
    parameters.setEndpointIdentificationAlgorithm("HTTPS");
    // By itself, SSLSocket sends only names that contain a dot. An IP address must not be sent.
    if (!host.matches("[0-9.]+|.*:.*")) {
      parameters.setServerNames(List.of(new SNIHostName(host.replaceFirst("\\.$", ""))));
    }
    socket.setSSLParameters(parameters);
    try {
      socket.startHandshake();
      return socket;
    } catch (SSLException e) {
      try {
        tls = ca == null ? null : trust(ca);
      } catch (IllegalArgumentException unusable) {
        e.addSuppressed(unusable);
      }
      throw new IOException("TLS failed, check the certificate and the CA: " + e.getMessage(), e);
    }
  }

  private static String read(Path file) throws IOException {
    try (InputStream in = new FileInputStream(file.toFile())) {
      return new String(in.readNBytes(1 << 16), ISO_8859_1);
    }
  }

  private static String clean(String text) throws IOException {
    if (!text.strip().matches("[ -~]*")) {
      throw new IOException("the API token must be a single line of ASCII characters");
    }
    return text.strip();
  }

  private static SSLContext trust(Path ca) {
    try (InputStream in = new FileInputStream(ca.toFile())) {
      KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (Certificate each : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
        store.setCertificateEntry("ca" + store.size(), each);
      }
      if (store.size() == 0) {
        throw new IOException("it has no certificate");
      }
      var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      managers.init(store);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, managers.getTrustManagers(), null);
      return context;
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException(
          "the CA file " + ca + " cannot be used: " + e.getMessage(), e);
    }
  }
}
