#!/bin/sh
# Adds AMOUNT to account 42 in PostgreSQL. The script seals (records its token in the database,
# which from then on refuses older tokens), reads, and writes in a transaction that checks the token
# again.
#
#   PAYMENT_ID=order-7 leasehold exec --resource account/42 -- pay-postgres.sh AMOUNT [SECONDS]
#
# SECONDS is a pause between the read and the write. PGHOST, PGPORT and the other variables of psql
# say where the database is.
#
# The lock can be lost after the write has succeeded, and the job may then be retried. So the id of
# the payment is stored in that same write, and a second run adds nothing. A fence cannot stop a
# call to a payment provider: for that, see docs/charge-once.md.
set -eu
amount=$1 think=${2:-0}
payment=${PAYMENT_ID:?name the payment, with the same id in each retry}

sql() {
    psql -XqAt -v ON_ERROR_STOP=1 -v SHOW_CONTEXT=never \
        -v resource="$FENCING_RESOURCE" -v token="$FENCING_TOKEN" -v payment="$payment" "$@"
}

echo "SELECT leasehold.seal(:'resource', :token)" | sql >/dev/null
paid=$(echo "SELECT count(*) FROM payment WHERE id = :'payment'" | sql)
if [ "$paid" = 1 ]; then
    echo "token $FENCING_TOKEN: $payment is already paid"
    exit 0
fi
before=$(echo 'SELECT balance FROM account WHERE id = 42' | sql)
sleep "$think"
sql -v balance=$((before + amount)) >/dev/null <<'SQL'
BEGIN;
SELECT leasehold.guard(:'resource', :token);
INSERT INTO payment (id) VALUES (:'payment');
UPDATE account SET balance = :balance WHERE id = 42;
COMMIT;
SQL
echo "token $FENCING_TOKEN: $before + $amount = $((before + amount))"
