package example;

import baton.client.PostgresFence;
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
}
