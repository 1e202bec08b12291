package billing;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;

@Entity
class Payment {
  @Id int id;
  @ManyToOne Account account;
  int amount;
  boolean paid;

  int getId() {
    return id;
  }

  Account getAccount() {
    return account;
  }

  int getAmount() {
    return amount;
  }

  boolean isPaid() {
    return paid;
  }

  void setPaid(boolean paid) {
    this.paid = paid;
  }
}
