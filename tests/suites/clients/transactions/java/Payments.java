package billing;

import static java.time.Duration.ofSeconds;

import jakarta.persistence.EntityManager;
import leasehold.Client;
import leasehold.Guard;
import org.springframework.transaction.support.TransactionTemplate;

// The client's README shows the rest of this file.
record Payments(Client locks, TransactionTemplate transaction, EntityManager entities) {
  void pay(Payment loaded) throws InterruptedException {
    String resource = "account/" + loaded.getAccount().getId();
    try (Guard guard = locks.lock(resource).waitUpTo(ofSeconds(2)).acquire()) {
      transaction.executeWithoutResult(status -> {
        entities.clear(); // Otherwise even a new query returns the old entities.
        entities.createNativeQuery("SELECT leasehold.guard(?1, ?2)")
            .setParameter(1, guard.resource())
            .setParameter(2, guard.token())
            .getSingleResult();
        Payment payment = entities.find(Payment.class, loaded.getId());
        if (!payment.isPaid()) {
          payment.getAccount().deposit(payment.getAmount());
          payment.setPaid(true);
        }
      });
    }
  }
}
