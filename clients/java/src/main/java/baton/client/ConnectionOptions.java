package baton.client;

import baton.client.internal.Client;
import baton.client.internal.Credentials;
import baton.client.internal.Server;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;

/** How to reach Baton. Unset options come from the {@code BATON_*} environment variables. */
public final class ConnectionOptions {
  private final String servers;
  private final Path ca;
  private final String token;
  private final Path tokenFile;
  private final String cluster;

  private ConnectionOptions(Builder b) {
    servers = b.servers != null ? b.servers : variable("BATON_SERVERS", "127.0.0.1:7600");
    ca = b.ca != null ? b.ca : path("BATON_CA");
    token = b.token != null ? b.token : b.tokenFile != null ? "" : variable("BATON_TOKEN", "");
    tokenFile = b.tokenFile != null ? b.tokenFile : path("BATON_TOKEN_FILE");
    String id = b.cluster != null ? b.cluster : variable("BATON_CLUSTER", "");
    cluster = id.toLowerCase(Locale.ROOT);
    Checks.require(
        cluster.matches("([0-9a-f]{32})?"),
        "the cluster must be the 32 hexadecimal digits that `baton cluster` shows");
  }

  /** Returns a builder in which nothing is set. */
  public static Builder newBuilder() {
    return new Builder();
  }

  /** Returns the options from the environment variables. */
  public static ConnectionOptions getDefaultInstance() {
    return newBuilder().build();
  }

  /** Reads the files and addresses, so that a wrong one is an error at the start. */
  Client client(Log log) {
    try {
      List<Server> all = Arrays.stream(servers.split(","))
          .filter(address -> !address.isBlank())
          .map(address -> Server.parse(address.strip(), ca != null))
          .distinct()
          .toList();
      Checks.require(
          !all.isEmpty(), "no server is configured: call setServers or set BATON_SERVERS");
      var credentials = new Credentials(ca, token, token.isEmpty() ? tokenFile : null);
      return new Client(all, credentials, cluster, log::warn);
    } catch (IllegalArgumentException e) {
      throw new BatonException("INVALID_SETTING", e.getMessage(), e);
    }
  }

  private static String variable(String name, String otherwise) {
    String value = System.getenv(name);
    return value == null || value.isBlank() ? otherwise : value.strip();
  }

  private static Path path(String name) {
    String value = variable(name, null);
    return value == null ? null : Path.of(value);
  }

  /** Builds {@link ConnectionOptions}. */
  public static final class Builder {
    private String servers;
    private Path ca;
    private String token;
    private Path tokenFile;
    private String cluster;

    private Builder() {}

    /**
     * Nodes or a load balancer, as host:port or URLs. Default: BATON_SERVERS, or 127.0.0.1:7600.
     */
    public Builder setServers(String... addresses) {
      servers = String.join(",", addresses);
      return this;
    }

    /** The PEM file of the CA that signed the servers' certificates. Default: BATON_CA. */
    public Builder setCa(Path file) {
      ca = file;
      return this;
    }

    /** The API token. It takes precedence over a token file. Default: BATON_TOKEN. */
    public Builder setToken(String apiToken) {
      token = apiToken;
      return this;
    }

    /** A file with the API token, which is read before each request. Default: BATON_TOKEN_FILE. */
    public Builder setTokenFile(Path file) {
      tokenFile = file;
      return this;
    }

    /** The id of the only cluster to use, from {@code baton cluster}. Default: BATON_CLUSTER. */
    public Builder setCluster(String id) {
      cluster = id;
      return this;
    }

    /** Returns the options. Addresses and files are checked when they are first used. */
    public ConnectionOptions build() {
      return new ConnectionOptions(this);
    }
  }
}
