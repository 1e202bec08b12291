"""A worker with Django's default settings, and so with autocommit."""

import django
from django.conf import settings
from leasehold_client import Client
from orders import serve


def load_and_pay(locks: Client, payment_id: int) -> None:
    # Models can only be imported after the set-up.
    from pay_django import Payment, pay

    pay(locks, Payment.objects.select_related("account").get(pk=payment_id))


DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
settings.configure(DATABASES={"default": DATABASE})
django.setup()
serve(load_and_pay)
