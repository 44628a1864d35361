package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import baton.client.internal.Server;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class SettingsTest {
  @Test
  void addressesHaveDefaults() {
    assertEquals(new Server("http", "node:7600", ""), Server.parse("node", false));
    assertEquals(new Server("https", "[::1]:1", ""), Server.parse("[::1]:1/", true));
    assertEquals(new Server("https", "lb:443", "/baton"), Server.parse("https://lb/baton/", false));
  }

  @Test
  void whatCannotWorkIsRefusedAtTheStartWithoutShowingSecrets() {
    List<Executable> mistakes = List.of(
        () -> MemberOptions.newBuilder().build(),
        () -> MemberOptions.newBuilder().setGroup("a\nb"),
        () -> MemberOptions.newBuilder().setTopics("a b"),
        () -> MemberOptions.newBuilder().setMaxPartitions(0),
        () -> MemberOptions.newBuilder().setShutdownTimeout(Duration.ofNanos(25)),
        () -> Member.start(MemberOptions.newBuilder().setGroup("g").build(), guard -> {}),
        () -> keys(ConnectionOptions.newBuilder().setServers("ftp://localhost")),
        () -> keys(ConnectionOptions.newBuilder().setServers("localhost:70000")),
        () -> keys(ConnectionOptions.newBuilder().setServers("http://me:secret@localhost")),
        () -> keys(ConnectionOptions.newBuilder().setToken("secret\nline")),
        () -> keys(ConnectionOptions.newBuilder().setTokenFile(Path.of("missing"))),
        () -> keys(ConnectionOptions.newBuilder().setCa(Path.of("pom.xml"))),
        () -> keys(ConnectionOptions.newBuilder().setCluster("production")));
    for (Executable mistake : mistakes) {
      BatonException e = assertThrows(BatonException.class, mistake);
      assertEquals("INVALID_SETTING", e.code());
      assertFalse(e.getMessage().contains("secret"));
    }
  }

  @Test
  void theReadmeListsEveryOptionWithItsType() throws IOException {
    Set<String> options = new TreeSet<>();
    for (Class<?> builder : List.of(MemberOptions.Builder.class, ConnectionOptions.Builder.class,
        Router.Builder.class, PostgresFence.Builder.class)) {
      for (Method method : builder.getMethods()) {
        if (method.getName().startsWith("set")) {
          String types = Arrays.stream(method.getParameterTypes())
              .map(type -> "`" + type.getSimpleName().replace("[]", "...") + "`")
              .collect(Collectors.joining(", "));
          options.add("| `" + method.getName() + "` | " + types);
        }
      }
    }
    Set<String> rows = new TreeSet<>();
    Pattern.compile("(?m)^(\\| `set\\w+` \\| [^|]+) \\|")
        .matcher(Files.readString(Path.of("README.md")))
        .results()
        .forEach(row -> rows.add(row.group(1)));
    assertEquals(options, rows);
  }

  @Test
  void hashesAreThoseOfKafkaProducers() {
    int all = Integer.MAX_VALUE;
    assertEquals(-973932308 & all, Hash.MURMUR2.partition("21", all));
    assertEquals(-790332482 & all, Hash.MURMUR2.partition("foobar", all));
    assertEquals(479470107, Hash.MURMUR2.partition("abc", all));
    assertEquals(0xcbf43926L % 1_000, Hash.CRC32.partition("123456789", 1_000));
  }

  private static void keys(ConnectionOptions.Builder connection) {
    new Keys("g", connection.build());
  }
}
