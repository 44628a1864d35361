import baton.client.BatonException;
import baton.client.Keys;
import java.util.List;

/** The handler `keys` of the worker program. */
final class Changes {
  private Changes() {}

  /** Makes all of CHANGES at the same time. */
  static void start() {
    for (String request : System.getenv("CHANGES").split(" ")) {
      new Thread(() -> Worker.print("changed", request, change(request.split(":")))).start();
    }
  }

  private static String change(String[] words) {
    Keys keys = words.length > 2 ? new Keys(words[0]).withRestore(false) : new Keys(words[0]);
    try {
      switch (words[1]) {
        case "add" -> keys.add(List.of("acme"));
        case "remove" -> keys.remove(List.of("acme"));
        default -> keys.replace(List.of("acme", "bolt"), false);
      }
      return "ok";
    } catch (BatonException e) {
      return e.code();
    } catch (InterruptedException e) {
      return "interrupted";
    }
  }
}
