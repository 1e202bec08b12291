package billing;

import jakarta.persistence.EntityManager;
import java.util.List;
import java.util.Scanner;
import leasehold.Client;
import leasehold.FakeService;
import leasehold.Fencing;
import leasehold.LockLostException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/**
 * Takes the orders that ../workers.py describes. Each becomes a web request, so that Boot's default
 * open-in-view gives it one entity manager from before the lock until after it.
 */
@SpringBootApplication
@RestController
class Worker {
  private final Client real = Client.create();
  private final TransactionTemplate transaction;
  private final EntityManager entities;

  Worker(TransactionTemplate transaction, EntityManager entities) {
    this.transaction = transaction;
    this.entities = entities;
  }

  public static void main(String[] arguments) {
    try (var application = SpringApplication.run(Worker.class, arguments)) {
      String port = application.getEnvironment().getProperty("local.server.port");
      var http = RestClient.create("http://127.0.0.1:" + port);
      var orders = new Scanner(System.in);
      while (orders.hasNextLine()) {
        String outcome = http.post().body(orders.nextLine()).retrieve().body(String.class);
        System.out.println("outcome: " + outcome);
      }
    }
  }

  @PostMapping("/")
  String loadAndPay(@RequestBody String order) throws InterruptedException {
    List<String> words = List.of(order.split(" "));
    var payments = new Payments(client(words.get(0)), transaction, entities);
    try {
      for (String id : words.subList(1, words.size())) {
        payments.pay(entities.find(Payment.class, Integer.valueOf(id)));
      }
      return "paid";
    } catch (RuntimeException error) {
      return kindOf(error) + " " + error;
    }
  }

  private Client client(String tokens) {
    return switch (tokens) {
      case "real" -> real;
      case "clock" -> FakeService.withClockTokens().client();
      default -> new FakeService().client();
    };
  }

  private static String kindOf(RuntimeException error) {
    if (Fencing.isStaleToken(error)) {
      return "stale";
    }
    return error instanceof LockLostException ? "lost" : "failed";
  }
}
