import baton.client.BatonException;
import baton.client.Guard;
import baton.client.Hash;
import baton.client.LostException;
import baton.client.Member;
import baton.client.NotOwnerException;
import baton.client.Router;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;

/** The worker's handler `serve`, and its requests. */
final class Serving {
  private static final AtomicInteger CALLS = new AtomicInteger();

  private Serving() {}

  static void publish(Guard guard) throws Exception {
    int call = CALLS.incrementAndGet();
    Worker.waitWhile("hold", true);
    guard.publish(call);
    Worker.print("published", guard.partition(), call);
    if (!new File("return").exists()) {
      Worker.loop(guard);
    }
  }

  static void acceptRequests(Member member) throws InterruptedException {
    while (true) {
      for (String name : new File(".").list()) {
        if (name.matches("request-\\d+") && new File(name).delete()) {
          new Thread(() -> serve(member, name.substring("request-".length()))).start();
        }
      }
      Thread.sleep(50);
    }
  }

  private static void callRefusingOwner(String id) throws IOException, InterruptedException {
    var builder = Router.newBuilder(System.getenv("GROUP"))
        .setTopic(System.getenv("TOPIC"), Hash.MURMUR2)
        .setTimeout(Duration.ofMillis(500));
    try (Router router = builder.build()) {
      router.call("acme", address -> {
        Worker.print("attempt", id);
        throw new NotOwnerException();
      });
    }
  }

  private static void serve(Member member, String id) {
    File raise = new File("raise-" + id);
    try (var request = member.serve(System.getenv("TOPIC"), 0, Integer.class)) {
      Worker.print("admitted", id, request.state());
      while (!new File("finish-" + id).exists() && !raise.exists()) {
        Thread.sleep(50);
      }
      try {
        request.guard().check();
        Worker.print("finished", id, "ok");
      } catch (LostException e) {
        Worker.print("finished", id, "lost");
      }
      if (raise.exists()) {
        throw new IOException("the request failed");
      }
      if (new File("call-" + id).exists()) {
        callRefusingOwner(id);
      }
    } catch (NotOwnerException e) {
      Worker.print("refused", id);
    } catch (BatonException e) {
      Worker.print("failed", id);
    } catch (IOException | InterruptedException e) {
      System.err.println(e);
    }
  }
}
