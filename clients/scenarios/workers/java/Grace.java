import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;

/** Handlers that are in a blocking step when they must stop. The key selects the behavior. */
public final class Grace {
  private static final class Pool {
    static void borrow() throws InterruptedException {
      new LinkedBlockingQueue<>().take();
    }
  }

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
        switch (guard.key()) {
          case "polling", "busy" -> {}
          case "idle" -> new LinkedBlockingQueue<>().take();
          case "pooled" -> Pool.borrow();
          default -> new CountDownLatch(1).await();
        }
        while (guard.isActive()) {
          Thread.sleep(20);
        }
        Thread.sleep(200);
        System.out.println("saved " + guard);
        if (guard.key().equals("busy")) {
          new LinkedBlockingQueue<>().take();
        }
      } catch (InterruptedException e) {
        System.out.println("interrupted " + guard);
      }
    });
  }
}
