"""The fenced transaction with Django."""

from django.db import connection, models, transaction
from leasehold_client import Client


class Account(models.Model):
    balance: models.IntegerField[int, int] = models.IntegerField()

    class Meta:
        app_label = "billing"
        db_table = "account"


class Payment(models.Model):
    account_id: int
    account: models.ForeignKey[Account, Account] = models.ForeignKey(Account, models.PROTECT)
    amount: models.IntegerField[int, int] = models.IntegerField()
    paid: models.BooleanField[bool, bool] = models.BooleanField()

    class Meta:
        app_label = "billing"
        db_table = "payment"


# The client's README shows the rest of this file.
def pay(locks: Client, payment: Payment) -> None:
    with locks.lock(f"account/{payment.account_id}", wait=2) as guard:
        with transaction.atomic(durable=True), connection.cursor() as cursor:
            cursor.execute("SELECT leasehold.guard(%s, %s)", [guard.resource, guard.token])
            payment = Payment.objects.select_related("account").get(pk=payment.pk)  # Read again.
            if not payment.paid:
                payment.account.balance += payment.amount
                payment.account.save()
                payment.paid = True
                payment.save()
