"""Runs the workers with Leasehold's client."""

import asyncio
import sys

from leasehold_client import Client
from workers import WAIT_S, serve, serve_async

locks = Client()
if "--asyncio" in sys.argv:
    asyncio.run(serve_async(lambda name: lambda: locks.lock(name, wait=WAIT_S)))
else:
    serve(lambda name: lambda: locks.lock(name, wait=WAIT_S))
