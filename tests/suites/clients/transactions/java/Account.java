package billing;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

@Entity
class Account {
  @Id int id;
  int balance;

  int getId() {
    return id;
  }

  void deposit(int amount) {
    balance += amount;
  }
}
