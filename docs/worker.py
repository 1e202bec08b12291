"""Pays each amount on standard input into an SQLite account, under a Leasehold lock.

Usage: python3 worker.py URL DATABASE TTL_SECONDS
"""
import http.client, json, socket, sqlite3, sys, time, urllib.error, urllib.request, uuid

url, database, ttl = sys.argv[1], sys.argv[2], int(sys.argv[3])

def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)  # Runs through a suspend.

def call(verb, deadline, **fields):
    """Retries until the deadline. Returns the answer and the end of its validity."""
    body = json.dumps({"resource": "account/42", **fields}).encode()
    while (sent := now()) < deadline:
        try:
            with urllib.request.urlopen(f"{url}/v1/{verb}-lock", body, deadline - sent) as reply:
                answer = json.load(reply)
            return answer, sent + answer.get("valid_for_ms", 0) / 1000  # Count from sending.
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code < 500:
                sys.exit(f"{verb} refused: {error.read().decode()}")
            time.sleep(0.1)
    sys.exit(f"could not {verb} the lock in time")

def fenced(change, *values):
    """Compares the token and writes in one statement."""
    sql = f"UPDATE account SET {change} WHERE id = 42 AND token <= ?"
    if db.execute(sql, (*values, token)).rowcount == 0:
        sys.exit(f"token {token} is stale")

db = sqlite3.connect(database, isolation_level=None)
db.execute("CREATE TABLE IF NOT EXISTS account (id INT PRIMARY KEY, balance INT, token INT)")
db.execute("INSERT OR IGNORE INTO account VALUES (42, 0, 0)")

grant, valid_until = call("acquire", now() + 30, client_id=socket.gethostname(),
                          ttl_ms=ttl * 1000, wait_ms=25_000, request_id=uuid.uuid4().hex)
token = grant["token"]
fenced("token = ?", token)  # Seal before reading: older holders can no longer write.
[(balance,)] = db.execute("SELECT balance FROM account WHERE id = 42")
for amount in sys.stdin:
    if valid_until - now() < ttl * 2 / 3:  # Renew, or exit when the validity is over.
        _, valid_until = call("renew", valid_until, token=token)
    balance += int(amount)
    fenced("balance = ?", balance)
    print(f"token {token}: balance {balance}", flush=True)
call("release", now() + 5, token=token)
