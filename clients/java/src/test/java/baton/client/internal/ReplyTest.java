package baton.client.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;

/** What RFC 9112 requires of a client, by section. A bar stands for CRLF. */
class ReplyTest {
  private static final String OK = "HTTP/1.1 200 OK|";
  private static final String SIZED = "Content-Length: 2||{}";
  private static final String CHUNKED = "Transfer-Encoding: chunked||";

  @Test
  void theseResponsesKeepTheConnection() throws IOException {
    assertRead(false,
        "HTTP/1.1 200 OK\nContent-Length: 2\n\n{}", // 2.2
        OK + " Content-Length: 9|" + SIZED, // 2.2
        "HTTP/1.1 200|" + SIZED, // 4
        OK + "Policy: a;| b| |\tContent-Length: 9|" + SIZED, // 5.2
        OK + "Content-Length: 2, 2|" + SIZED, // 6.3
        "HTTP/1.1 204 |Content-Length: 9||", // 6.3
        OK + CHUNKED + "1 ;a=b|{|01|}|0|Connection: close||", // 7.1
        "HTTP/1.1 100 ||HTTP/1.1 103 |Content-Length: 9||" + OK + SIZED, // 9.2
        "|" + OK + SIZED, // 9.2
        OK + "Connection: x-closed|Not a field|" + SIZED);
  }

  @Test
  void theseResponsesEndTheConnection() throws IOException {
    assertRead(true,
        OK + "|{}", // 6.3
        OK + "Content-Length: 1|" + CHUNKED + "2|{}|0||", // 6.3
        OK + "Transfer-Encoding: other|Content-Length: 1||{}", // 6.3
        "HTTP/1.0 200 OK|" + SIZED, // 9.3
        OK + "Connection: a, Close|Connection: b|" + SIZED); // 9.6
  }

  @Test
  void invalidAndIncompleteResponsesFail() {
    for (String text : List.of(
        "HTTP/1.1 2000 OK|" + SIZED, // 4
        OK + "Content-Length: 1|" + SIZED, // 6.3
        OK + "Content-Length: +2||{}", // 6.3
        OK + CHUNKED + "1|{}|0||", // 7.1
        OK + CHUNKED + "fffffffffffffffff|", // 7.1
        OK + "Content-Length: 3||{}", // 8
        OK + CHUNKED + "2|{}|", // 8
        OK + "A: b|".repeat(100_000) + SIZED)) {
      assertThrows(IOException.class, () -> read(text), text);
    }
  }

  @Test
  void foldsAndBareReturnsBecomeSpacesAndTrailersReplaceNothing() throws IOException {
    assertEquals("b c d", read(OK + "A: b\rc|  d|" + CHUNKED + "0|A: e||").header("a"));
  }

  private static void assertRead(boolean isLast, String... texts) throws IOException {
    for (String text : texts) {
      Reply reply = read(text);
      assertEquals("{}", String.valueOf(reply.json()), text);
      assertEquals(isLast, reply.isLast(), text);
    }
  }

  private static Reply read(String text) throws IOException {
    return new Reply(new ByteArrayInputStream(text.replace("|", "\r\n").getBytes(UTF_8)));
  }
}
