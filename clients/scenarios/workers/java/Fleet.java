import baton.client.BatonException;
import baton.client.Guard;
import baton.client.Member;
import baton.client.MemberOptions;
import java.io.File;
import java.time.Duration;

/** The fleet of README.md in clients/scenarios. */
final class Fleet {
  private Fleet() {}

  /** Runs one member for each group in FLEET. */
  static void run() throws InterruptedException {
    String[] groups = System.getenv("FLEET").split(" ");
    for (int i = 0; i < groups.length; i++) {
      int member = i;
      String group = groups[i];
      MemberOptions options = MemberOptions.newBuilder().setGroup(group).setKeys(true).build();
      Member.start(options, guard -> work(group, member, guard));
    }
    Thread.currentThread().join();
  }

  private static void work(String group, int member, Guard guard) throws InterruptedException {
    Worker.print("start", group);
    boolean floods;
    do {
      long before = System.currentTimeMillis();
      long token = guard.check();
      Worker.print("use", group, member, guard.key(), token, before, System.currentTimeMillis());
      floods = group.startsWith("writer") && new File("flood").exists();
      if (floods) {
        commit(group, guard);
      }
    } while (guard.sleep(Duration.ofMillis(floods ? 0 : 500)));
  }

  private static void commit(String group, Guard guard) {
    try {
      guard.commit(1);
      Worker.print("commit", group);
    } catch (BatonException e) {
      Worker.print("error", group, e.code());
    }
  }
}
