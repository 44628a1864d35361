import baton.client.BatonException;
import baton.client.Keys;
import baton.client.Keys.Spec;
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
      Keys.Change result = switch (words[1]) {
        case "add" -> keys.add(List.of("acme"));
        case "remove" -> keys.remove(List.of("acme"));
        case "add-spec" -> keys.addSpecs(List.of(new Spec("acme", "red", "eu", 2)), true);
        case "replace-spec" -> keys.replaceSpecs(
            List.of(new Spec("acme", "blue", null, null), new Spec("bolt", null, null, null)),
            true);
        default -> keys.replace(List.of("acme", "bolt"), false);
      };
      String names = String.join(" ", result.restored());
      Worker.print("restored", String.join(":", words), result.restoredCount(), names);
      return "ok";
    } catch (BatonException e) {
      return e.code();
    } catch (InterruptedException e) {
      return "interrupted";
    }
  }
}
