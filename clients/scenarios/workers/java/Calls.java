import baton.client.BatonException;
import baton.client.Hash;
import baton.client.Keys;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.Router;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;

/** Uses the parts of the API that the worker program does not, and prints the results. */
public final class Calls {
  private static final String GROUP = System.getenv("GROUP");
  private static final Duration DAY = Duration.ofDays(1);

  private Calls() {}

  public static void main(String[] arguments) throws Exception {
    Keys keys = new Keys(GROUP);
    List<String> names = IntStream.range(0, 40).mapToObj(i -> "a/b +" + i).toList();
    show("empty", () -> keys.list().size());
    show("added", () -> keys.add(names).addedCount());
    show("reweighted", () -> keys.add(names.subList(0, 1), 5).reweightedCount());
    offsets(names.size());
    offsets(names.size());
    show("offsets", () -> keys.list().stream().mapToLong(k -> k.offset().orElse(0)).sum());
    show("removed", () -> keys.remove(names.subList(0, 1)).count());
    show("forced", () -> keys.replace(List.of("x", "y"), true).count());
    try (Router router = Router.newBuilder(GROUP).setTimeout(Duration.ofSeconds(5)).build()) {
      show("unknown", () -> router.address("z"));
      show("unowned", () -> router.address("x"));
    }
    show("occupied", () -> {
      Member.runSingleton(options(GROUP).build(), guard -> {});
      return "ran";
    });
    CompletableFuture<Member> self = new CompletableFuture<>();
    self.complete(Member.startSingleton(options(GROUP + "-one").build(), g -> self.join().close()));
    self.get().awaitTermination();
    var ofTopic = options(GROUP + "-topic").setTopics(GROUP).setAddress("here:1").build();
    try (Member member = Member.start(ofTopic, guard -> guard.sleep(DAY));
        Router router = Router.newBuilder(GROUP + "-topic").setTopic(GROUP, Hash.MURMUR2).build()) {
      show("routed", () -> router.address("any") + " " + member.owns("any"));
    }
  }

  /** All handlers read and commit at once, and commit again after the interruption. */
  private static void offsets(int count) throws InterruptedException {
    CountDownLatch committed = new CountDownLatch(count);
    Member member = Member.start(options(GROUP).setKeys(true).build(), tenant -> {
      long offset = tenant.committed().orElse(0);
      tenant.commit(offset + 1);
      committed.countDown();
      try {
        Thread.sleep(DAY.toMillis());
      } finally {
        Thread.currentThread().interrupt();
        tenant.commit(offset + 2);
      }
    });
    committed.await();
    String key = member.guards().get(0).key();
    boolean wasOwned = member.owns(key);
    member.close();
    Worker.print("owns", wasOwned + " " + member.owns(key));
  }

  private static MemberOptions.Builder options(String group) {
    return MemberOptions.newBuilder().setGroup(group);
  }

  private static void show(String name, Callable<Object> call) throws Exception {
    try {
      Worker.print(name, call.call());
    } catch (BatonException e) {
      Worker.print(name, e.code());
    }
  }
}
