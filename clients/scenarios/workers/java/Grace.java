import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;

/** Handlers that are in a blocking step when they must stop. The key selects the behavior. */
public final class Grace {
  public static void main(String[] arguments) {
    MemberOptions options = MemberOptions.newBuilder()
        .setGroup(System.getenv("GROUP"))
        .setKeys(true)
        .setGracePeriod(Duration.ofMillis(Long.parseLong(System.getenv("GRACE_MS"))))
        .build();
    Member.run(options, guard -> {
      if (!guard.key().equals("unaware")) {
        guard.check();
      }
      System.out.println("start " + guard);
      try {
        if (!guard.key().equals("polling")) {
          new CountDownLatch(1).await();
        }
        while (guard.isActive()) {
          Thread.sleep(20);
        }
        Thread.sleep(200);
        System.out.println("saved " + guard);
      } catch (InterruptedException e) {
        System.out.println("interrupted " + guard);
      }
    });
  }
}
