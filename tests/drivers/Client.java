import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/** Repeats a statement with pgJDBC and HikariCP, and prints each result. The arguments are the URL and the statement. */
public final class Client {
  public static void main(String[] arguments) throws InterruptedException {
    String url = arguments[0];
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(url);
    pool.setValidationTimeout(1000);
    pool.setMaximumPoolSize(2);
    while (true) {
      try (Connection connection = pool.getConnection();
          Statement statement = connection.createStatement();
          ResultSet row = statement.executeQuery(arguments[1])) {
        row.next();
        System.out.println(row.getString(1) + "|" + row.getString(2));
      } catch (SQLException error) {
        System.err.println(error.getMessage());
      }
      Thread.sleep(20);
    }
  }
}
