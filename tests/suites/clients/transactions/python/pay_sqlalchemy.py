"""The fenced transaction with SQLAlchemy."""

from leasehold_client import Client
from sqlalchemy import ForeignKey, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship


class Row(DeclarativeBase):
    id: Mapped[int] = mapped_column(primary_key=True)


class Account(Row):
    __tablename__ = "account"
    balance: Mapped[int]


class Payment(Row):
    __tablename__ = "payment"
    account_id: Mapped[int] = mapped_column(ForeignKey("account.id"))
    account: Mapped[Account] = relationship()
    amount: Mapped[int]
    paid: Mapped[bool]


# The client's README shows the rest of this file.
def pay(locks: Client, session: Session, payment: Payment) -> None:
    resource = f"account/{payment.account_id}"
    session.commit()  # Ends the transaction that loaded the payment.
    with locks.lock(resource, wait=2) as guard, session.begin():
        session.execute(select(func.leasehold.guard(guard.resource, guard.token)))
        session.expire_all()  # Otherwise even a new query can return the old objects.
        if not payment.paid:
            payment.account.balance += payment.amount
            payment.paid = True
