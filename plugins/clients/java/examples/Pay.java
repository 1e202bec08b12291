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
import leasehold.Client;
import leasehold.Guard;

/**
 * Pays one invoice, in PostgreSQL or in HTTP storage behind a fence: Pay URL AMOUNT.
 *
 * <p>A lock can be lost after the write, so a second run must add nothing. Here the invoice has an
 * account of its own, whose balance is 0 until it is paid. An account for many payments must store
 * the id of each in the same write.
 *
 * <p>A fence cannot stop a call to a payment provider: that needs docs/charge-once.md.
 */
public final class Pay {
  private Pay() {}

  public static void main(String[] arguments) throws Exception {
    String url = arguments[0];
    long amount = Long.parseLong(arguments[1]);
    var request = Client.create().lock("account/42").ttl(Duration.ofSeconds(3));
    try (Guard guard = request.waitUpTo(Duration.ofMinutes(1)).acquire()) {
      long balance = url.startsWith("jdbc:") ? bySql(url, guard, amount) : byHttp(url, guard, amount);
      System.out.println("token " + guard.token() + ": balance " + balance);
    }
  }

  static long bySql(String url, Guard guard, long amount) throws SQLException {
    try (Connection db = DriverManager.getConnection(url)) {
      // From the seal on, no older holder can write.
      query(db, "SELECT leasehold.seal(?, ?)", guard.resource(), guard.token());
      long balance = query(db, "SELECT balance FROM account WHERE id = 42");
      if (balance != 0) {
        return balance;
      }
      guard.check();
      // A pause can still come here. The fence then refuses the write, with the SQLSTATE LH001.
      String write = "UPDATE account SET balance = ? WHERE id = 42 AND leasehold.passes(?, ?) RETURNING balance";
      return query(db, write, amount, guard.resource(), guard.token());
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
    // The read carries the token too, and seals.
    long balance = Long.parseLong(send(request));
    if (balance != 0) {
      return balance;
    }
    guard.check();
    send(request.PUT(HttpRequest.BodyPublishers.ofString("" + amount)));
    return amount;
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
