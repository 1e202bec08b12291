import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import leasehold.Client;
import leasehold.Guard;

/**
 * An example that pays into an account under a lock, in storage that has a fence: a check that
 * refuses the token of an earlier holder. Run it as {@code PAYMENT_ID=ID java Pay URL AMOUNT}. The
 * URL is either a JDBC URL of PostgreSQL, which needs the tables {@code account (id, balance)} and
 * {@code payment (id)}, or that of HTTP storage behind a fence.
 *
 * <p>The lock can be lost after the write, and the caller then cannot tell whether the payment was
 * made. So the write also stores the payment's id, and a second run with that id adds nothing.
 *
 * <p>A fence cannot stop a call to a payment provider. docs/charge-once.md shows what that needs.
 */
public final class Pay {
  private static final String PAYMENT = System.getenv().getOrDefault("PAYMENT_ID", "");

  /**
   * One statement, so that the id and the balance are stored together or not at all.
   * {@code leasehold.passes} is the fence's check of the token.
   */
  private static final String WRITE =
      "WITH paid AS (INSERT INTO payment (id) VALUES (?))"
          + " UPDATE account SET balance = ? WHERE id = 42 AND leasehold.passes(?, ?)"
          + " RETURNING balance";

  private Pay() {}

  public static void main(String[] arguments) throws Exception {
    String url = arguments[0];
    long amount = Long.parseLong(arguments[1]);
    if (!PAYMENT.matches(".+")) {
      throw new IllegalArgumentException(
          "PAYMENT_ID='" + PAYMENT + "' must name the payment in one line, the same in each retry");
    }
    var request = Client.create().lock("account/42").ttl(Duration.ofSeconds(3));
    try (Guard guard = request.waitUpTo(Duration.ofMinutes(1)).acquire()) {
      long balance = url.startsWith("jdbc:") ? bySql(url, guard, amount) : byHttp(url, guard, amount);
      System.out.println("token " + guard.token() + ": balance " + balance);
    }
  }

  static long bySql(String url, Guard guard, long amount) throws SQLException {
    try (Connection db = DriverManager.getConnection(url)) {
      // Sealing shows the token to the fence before the first read. From then on, no earlier holder
      // can change the balance that is read below.
      query(db, "SELECT leasehold.seal(?, ?)", guard.resource(), guard.token());
      long balance = query(db, "SELECT balance FROM account WHERE id = 42");
      if (query(db, "SELECT count(*) FROM payment WHERE id = ?", PAYMENT) > 0) {
        return balance;
      }
      guard.check();
      // The process can still stall here and lose the lock. If a newer holder has sealed by then,
      // the fence refuses the write, with the SQLSTATE LH001.
      return query(db, WRITE, PAYMENT, balance + amount, guard.resource(), guard.token());
    }
  }

  static long query(Connection db, String sql, Object... values) throws SQLException {
    try (PreparedStatement statement = db.prepareStatement(sql)) {
      for (int at = 0; at < values.length; at++) {
        statement.setObject(at + 1, values[at]);
      }
      ResultSet rows = statement.executeQuery();
      rows.next();
      return rows.getLong(1);
    }
  }

  static long byHttp(String url, Guard guard, long amount) throws IOException, InterruptedException {
    HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(url + "/account/42"));
    guard.headers().forEach(request::header);
    // The read carries the token too, so from here on the fence refuses every earlier holder.
    List<String> paid = new ArrayList<>(send(request).lines().toList());
    // The first line of the account is its balance, and each further line is a payment's id.
    long balance = Long.parseLong(paid.remove(0));
    if (paid.contains(PAYMENT)) {
      return balance;
    }
    balance += amount;
    paid.add(PAYMENT);
    String account = balance + "\n" + String.join("\n", paid);
    guard.check();
    send(request.PUT(HttpRequest.BodyPublishers.ofString(account)));
    return balance;
  }

  static String send(HttpRequest.Builder request) throws IOException, InterruptedException {
    request.version(HttpClient.Version.HTTP_1_1);
    var answer = HttpClient.newHttpClient().send(request.build(), HttpResponse.BodyHandlers.ofString());
    if (answer.statusCode() >= 300) {
      throw new IOException(answer.statusCode() + " " + answer.body());
    }
    return answer.body();
  }
}
