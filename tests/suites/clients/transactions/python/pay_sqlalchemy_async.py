"""The fenced transaction with SQLAlchemy under asyncio."""

from leasehold_client import Client
from pay_sqlalchemy import Payment
from sqlalchemy import func, select
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import joinedload


# The client's README shows the rest of this file.
async def pay(locks: Client, session: AsyncSession, payment: Payment) -> None:
    resource = f"account/{payment.account_id}"
    read_again = select(Payment).filter_by(id=payment.id).options(joinedload(Payment.account))
    await session.commit()  # Ends the transaction that loaded the payment.
    async with locks.lock(resource, wait=2) as guard, session.begin():
        await session.execute(select(func.leasehold.guard(guard.resource, guard.token)))
        session.expire_all()  # Otherwise the query returns the old objects.
        payment = (await session.scalars(read_again)).one()
        if not payment.paid:
            payment.account.balance += payment.amount
            payment.paid = True
