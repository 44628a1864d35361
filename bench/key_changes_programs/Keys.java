import baton.client.Guard;
import baton.client.Member;
import baton.client.MemberOptions;
import java.time.Duration;

/** The worker that ../key_changes_groups.py describes. */
public final class Keys {
  public static void main(String[] arguments) {
    String group = System.getenv("GROUP");
    Member.run(MemberOptions.newBuilder().setGroup(group).setKeys(true).build(), Keys::work);
  }

  private static void work(Guard guard) throws InterruptedException {
    System.out.println("+");
    while (guard.sleep(Duration.ofDays(1))) {}
    System.out.println("-");
  }
}
