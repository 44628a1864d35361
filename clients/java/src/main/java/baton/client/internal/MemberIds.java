package baton.client.internal;

import java.io.IOException;
import java.math.BigInteger;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Random;

/** Default member ids, by which an operator finds the process. */
public final class MemberIds {
  private MemberIds() {}

  public static String generate(Random random) {
    String host = hostName().strip().split("\\.", 2)[0].replaceAll("[^\\w-]", "_");
    String digits = HexFormat.of().toHexDigits(random.nextLong(), 12);
    return String.format("%.63s-%s-%s", host, ProcessHandle.current().pid(), digits);
  }

  /** Replaces the random part of an id. */
  static String renew(String id, BigInteger random) {
    String prefix = id.substring(0, id.lastIndexOf('-') + 1);
    return prefix + hex(random).substring(0, prefix.isEmpty() ? 32 : 12);
  }

  static String hex(BigInteger random) {
    return String.format("%032x", random);
  }

  private static String hostName() {
    // InetAddress also resolves the name, which can fail or take long.
    Path file = Path.of("/proc/sys/kernel/hostname");
    try {
      return Files.isReadable(file)
          ? String.join("", Files.readAllLines(file))
          : InetAddress.getLocalHost().getHostName();
    } catch (IOException e) {
      return "unknown";
    }
  }
}
