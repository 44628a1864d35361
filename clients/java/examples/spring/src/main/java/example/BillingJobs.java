package example;

import baton.client.Guard;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.PostgresFence;
import java.sql.SQLException;
import java.time.Duration;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.SmartLifecycle;
import org.springframework.stereotype.Component;

/** Starts the jobs after all beans and listeners exist, and stops them before any is destroyed. */
@Component
class BillingJobs implements SmartLifecycle {
  private final MemberOptions options;
  private final PostgresFence fence;
  private final DataSource database;
  private final Invoices invoices;
  private volatile Member member;

  BillingJobs(
      @Value("${billing.group}") String group,
      PostgresFence fence,
      DataSource database,
      Invoices invoices) {
    options = MemberOptions.newBuilder().setGroup(group).setKeys(true).build();
    this.fence = fence;
    this.database = database;
    this.invoices = invoices;
  }

  private void bill(Guard tenant) throws SQLException, InterruptedException {
    fence.register(database, tenant);
    // No former owner can write any more, so this number stays the newest.
    long number = invoices.lastNumber(tenant.key());
    do {
      invoices.issue(tenant, ++number);
    } while (tenant.sleep(Duration.ofSeconds(1)));
  }

  @Override
  public void start() {
    member = Member.start(options, this::bill);
  }

  @Override
  public void stop() {
    member.close();
    member = null;
  }

  @Override
  public boolean isRunning() {
    return member != null;
  }
}
