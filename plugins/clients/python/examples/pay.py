"""Pays into an account in HTTP storage behind a fence: pay.py STORAGE_URL AMOUNT"""

import sys
from urllib.request import Request, urlopen

from leasehold_client import Client

url, amount = f"{sys.argv[1]}/account/42", int(sys.argv[2])

with Client().lock("account/42", ttl=3, wait=60) as guard:
    # The read carries the token too. From then on no older holder can write.
    with urlopen(Request(url, headers=guard.headers), timeout=60) as answer:
        balance = int(answer.read()) + amount
    guard.check()
    # A pause can still come here. The fence then refuses the write with 412.
    urlopen(Request(url, str(balance).encode(), guard.headers, method="PUT"), timeout=60).close()
    print(f"token {guard.token}: balance {balance}")
