package baton.client.internal;

import java.net.URI;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A node or a load balancer. {@code prefix} is the path under which a proxy serves Baton. */
public record Server(String scheme, String host, String prefix) {
  private static final Pattern ADDRESS =
      Pattern.compile("(?:(https?)://)?(\\[[^\\]]+\\]|[^:/]+)(?::(\\d{1,5}))?(/.*?)??/*");

  /** Reads host:port or a URL. {@code usesTls} applies to an address without a scheme. */
  public static Server parse(String address, boolean usesTls) {
    if (address.matches("(\\w+://)?[^/]*@.*|.*[?#].*")) {
      throw new IllegalArgumentException(
          "a server address must not contain a user name, a password or a query");
    }
    Matcher parts = ADDRESS.matcher(address);
    if (!parts.matches() || (parts.group(3) != null && Integer.parseInt(parts.group(3)) > 65_535)) {
      throw new IllegalArgumentException(address + " is not a valid server address: use host:port");
    }
    String given = parts.group(1);
    String port = given == null ? "7600" : given.equals("https") ? "443" : "80";
    Server server = new Server(
        given != null ? given : usesTls ? "https" : "http",
        parts.group(2) + ":" + (parts.group(3) == null ? port : parts.group(3)),
        parts.group(4) == null ? "" : parts.group(4));
    if (server.uri("").getHost() == null) {
      throw new IllegalArgumentException(
          address + " has a host name that java.net.URI refuses, such as one with \"_\"");
    }
    return server;
  }

  URI uri(String path) {
    return URI.create(scheme + "://" + host + prefix + path);
  }

  @Override
  public String toString() {
    return host + prefix;
  }
}
