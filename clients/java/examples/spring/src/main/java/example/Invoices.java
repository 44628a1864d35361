package example;

import baton.client.Guard;
import baton.client.PostgresFence;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Each tenant's invoices have consecutive numbers. */
@Service
public class Invoices {
  private final DataSource database;
  private final JdbcTemplate jdbc;
  private final PostgresFence fence;

  Invoices(DataSource database, JdbcTemplate jdbc, PostgresFence fence) {
    this.database = database;
    this.jdbc = jdbc;
    this.fence = fence;
  }

  public long lastNumber(String tenant) {
    String query = "select coalesce(max(number), 0) from invoice where tenant = ?";
    return jdbc.queryForObject(query, Long.class, tenant);
  }

  @Transactional(rollbackFor = SQLException.class)
  public void issue(Guard tenant, long number) throws SQLException {
    // If another replica owns the tenant, this throws LostException and Spring rolls back.
    fence.fence(DataSourceUtils.getConnection(database), tenant);
    jdbc.update("insert into invoice values (?, ?, ?)", tenant.key(), number, tenant.token());
  }
}
