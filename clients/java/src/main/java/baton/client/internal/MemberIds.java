package baton.client.internal;

import java.io.IOException;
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
