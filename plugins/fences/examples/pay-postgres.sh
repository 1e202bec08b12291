#!/bin/sh
# Adds AMOUNT to account 42 in PostgreSQL: seal, read, think, write.
#
#   PAYMENT_ID=order-7 leasehold exec --resource account/42 -- pay-postgres.sh AMOUNT [SECONDS]
#
# SECONDS is how long it thinks. PGHOST, PGPORT and the like say where the database is.
#
# A lock can be lost after the write, so the payment's id is stored in that same write, and a second
# run adds nothing. A fence cannot stop a call to a payment provider: that needs docs/charge-once.md.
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
