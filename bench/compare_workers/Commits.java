import baton.client.Guard;
import baton.client.Member;
import baton.client.MemberOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;

/** The worker that ../compare_libraries.py describes. */
public final class Commits {
  public static void main(String[] arguments) throws InterruptedException {
    for (String group : System.getenv("GROUPS").split(" ")) {
      Member.start(MemberOptions.newBuilder().setGroup(group).setKeys(true).build(), Commits::work);
    }
    Thread.currentThread().join();
  }

  private static void work(Guard guard) throws IOException, InterruptedException {
    System.out.println("start");
    while (!Files.exists(Path.of("turns"))) {
      Thread.sleep(50);
    }
    long offset = 0;
    for (String turn : Files.readAllLines(Path.of("turns"))) {
      long beginning = Long.parseLong(turn.split(" ")[0]);
      long end = Long.parseLong(turn.split(" ")[1]);
      Thread.sleep(Math.max(beginning - System.currentTimeMillis(), 0));
      StringBuilder line = new StringBuilder("turn ").append(beginning);
      while (System.currentTimeMillis() < end) {
        long began = System.nanoTime();
        guard.commit(++offset);
        line.append(' ').append((System.nanoTime() - began) / 1_000);
      }
      System.out.println(line);
    }
    while (guard.sleep(Duration.ofMinutes(1))) {}
  }
}
