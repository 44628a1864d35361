import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;

/** Closes its member in a shutdown hook, with the default logging. The handler then fails. */
public final class Hook {
  private Hook() {}

  public static void main(String[] arguments) throws InterruptedException {
    var options = MemberOptions.newBuilder().setGroup(System.getenv("GROUP")).setKeys(true).build();
    CountDownLatch running = new CountDownLatch(1);
    Member member = Member.start(options, tenant -> {
      running.countDown();
      tenant.sleep(Duration.ofDays(1));
      throw new IllegalStateException("the final flush failed");
    });
    Runtime.getRuntime().addShutdownHook(new Thread(member::close));
    running.await();
    System.out.println("start 0");
    Thread.currentThread().join();
  }
}
