package example;

import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.PostgresFence;
import java.time.Duration;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Runs one job for each tenant, in exactly one replica of the service. */
@SpringBootApplication
public class BillingApplication {
  public static void main(String[] arguments) {
    SpringApplication.run(BillingApplication.class, arguments);
  }

  @Bean
  PostgresFence fence() {
    return PostgresFence.getDefaultInstance();
  }

  /** Spring closes the member before the beans that it uses, so the jobs can finish. */
  @Bean
  Member member(
      @Value("${billing.group}") String group,
      PostgresFence fence,
      DataSource database,
      Invoices invoices) {
    MemberOptions options = MemberOptions.newBuilder().setGroup(group).setKeys(true).build();
    return Member.start(options, tenant -> {
      fence.register(database, tenant);
      // No former owner can write any more, so this number stays the newest.
      long number = invoices.lastNumber(tenant.key());
      do {
        invoices.issue(tenant, ++number);
      } while (tenant.sleep(Duration.ofSeconds(1)));
    });
  }
}
