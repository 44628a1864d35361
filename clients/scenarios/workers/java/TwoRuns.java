import baton.client.BatonException;
import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;

/** Runs two members with a thread factory. The handler of one ignores the request to stop. */
public final class TwoRuns {
  private static final class Own extends Thread {
    Own(Runnable task) {
      super(task);
      setDaemon(true);
    }
  }

  private TwoRuns() {}

  public static void main(String[] arguments) {
    new Thread(() -> run("hung", Duration.ofMillis(200))).start();
    run("quick", Duration.ofSeconds(50));
  }

  private static void run(String name, Duration timeout) {
    var options = MemberOptions.newBuilder().setGroup(System.getenv("GROUP") + name);
    options.setShutdownTimeout(timeout).setThreadFactory(Own::new);
    try {
      Member.runSingleton(options.build(), guard -> {
        Worker.print("start", name, Thread.currentThread() instanceof Own);
        if (name.equals("hung")) {
          Worker.waitWhile("finish", false);
        }
      });
      Worker.print("returned", name);
    } catch (BatonException e) {
      Worker.print("returned", name, e.code());
    }
  }
}
