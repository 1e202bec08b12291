"""Example: adds a payment to an account in HTTP storage, exactly once.

Usage: `PAYMENT_ID=ID pay.py STORAGE_URL AMOUNT`

The storage must be behind a *fence*, which refuses a request whose fencing token is lower than one
that it has seen. So a process that has lost the lock cannot overwrite the next holder's work.

The lock can also be lost after the write, and the caller then retries a payment that was made. So
the account stores the ids of its payments, one per line below the balance, and a second run adds
nothing. A fence cannot stop a call to a payment provider: see docs/charge-once.md for that.
"""

import os
import sys
from urllib.request import Request, urlopen

from leasehold_client import Client

url = f"{sys.argv[1]}/account/42"
amount = int(sys.argv[2])
payment = os.environ.get("PAYMENT_ID", "")
if payment.splitlines() != [payment]:
    sys.exit(f"PAYMENT_ID={payment!r} must name the payment in one line, the same in each retry")

with Client().lock("account/42", ttl=3, wait=60) as guard:
    # The read carries the token too. From then on no older holder can write.
    with urlopen(Request(url, headers=guard.headers), timeout=60) as answer:
        first_line, *paid = answer.read().decode().splitlines()
    balance = int(first_line)
    if payment not in paid:
        balance += amount
        account = "\n".join([str(balance), *paid, payment])
        guard.check()
        # A pause can still come here. The fence then refuses the write with 412.
        urlopen(Request(url, account.encode(), guard.headers, method="PUT"), timeout=60).close()
    print(f"token {guard.token}: balance {balance}")
