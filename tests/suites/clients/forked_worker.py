"""Forks under a held lock as uWSGI does, without Python's hooks."""

import importlib
import os

os.register_at_fork = lambda **_: None
client = importlib.import_module("leasehold_client").Client()

with client.lock("fork/parent", ttl=60) as inherited:
    child = os.fork()
    if child == 0:
        print("inherited:", inherited.state, flush=True)
        own = client.lock("fork/child", ttl=3).acquire()
        print("own outlives its TTL:", not own.wait_lost(4), flush=True)
        os._exit(0)
    os.waitpid(child, 0)
