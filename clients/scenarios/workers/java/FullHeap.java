import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;

/** Repeatedly fills the heap for 4 s while an embedded member runs. */
public final class FullHeap {
  private static Object[] rows;

  private FullHeap() {}

  public static void main(String[] arguments) throws InterruptedException {
    AtomicLong commits = new AtomicLong();
    var options = MemberOptions.newBuilder().setGroup(System.getenv("GROUP")).build();
    Member member = Member.startSingleton(options, guard -> {
      while (guard.sleep(Duration.ofMillis(100))) {
        guard.commit(commits.get());
        commits.incrementAndGet();
      }
    });
    for (int round = 0; ; round++) {
      for (long enough = commits.get() + 20; commits.get() < enough; ) {
        if (member.hasEnded()) {
          Worker.print("ended", round);
          return;
        }
        Thread.sleep(100);
      }
      Worker.print(round == 0 ? "working" : "recovered", round);
      for (long end = System.nanoTime() + 4_000_000_000L; System.nanoTime() < end; ) {
        try {
          Thread.sleep(100);
          while (true) {
            rows = new Object[] {rows, new byte[200]};
          }
        } catch (OutOfMemoryError e) {
          continue;
        }
      }
      rows = null;
    }
  }
}
