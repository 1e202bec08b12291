"""A worker with an asynchronous session for each job."""

import asyncio

from leasehold_client import Client
from orders import serve
from pay_sqlalchemy import Payment
from pay_sqlalchemy_async import pay
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import joinedload

ENGINE = create_async_engine("postgresql+psycopg://")


async def load_and_pay(locks: Client, payment_id: int) -> None:
    # With this common setting, a commit does not make the session forget.
    async with AsyncSession(ENGINE, expire_on_commit=False) as session:
        payment = await session.get_one(Payment, payment_id, options=[joinedload(Payment.account)])
        await pay(locks, session, payment)


with asyncio.Runner() as runner:
    serve(lambda locks, payment_id: runner.run(load_and_pay(locks, payment_id)))
