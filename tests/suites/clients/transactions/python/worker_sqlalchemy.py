"""A worker with a session for each job."""

from leasehold_client import Client
from orders import serve
from pay_sqlalchemy import Payment, pay
from sqlalchemy import create_engine
from sqlalchemy.orm import Session, joinedload

ENGINE = create_engine("postgresql+psycopg://")


def load_and_pay(locks: Client, payment_id: int) -> None:
    # With this common setting, a commit does not make the session forget.
    with Session(ENGINE, expire_on_commit=False) as session:
        payment = session.get_one(Payment, payment_id, options=[joinedload(Payment.account)])
        pay(locks, session, payment)


serve(load_and_pay)
