#!/bin/sh
# Adds AMOUNT to an account in Redis. The script seals (records its token in Redis, which from then
# on refuses older tokens), reads, and writes through a function that checks the token again.
#
#   PAYMENT_ID=order-7 leasehold exec --resource account/42 -- pay-redis.sh AMOUNT [SECONDS]
#
# SECONDS is a pause between the read and the write. REDIS holds the flags of redis-cli that say
# where the server is.
#
# The lock can be lost after the write has succeeded, and the job may then be retried. So the id of
# the payment is stored in that same write, and a second run adds nothing. A fence cannot stop a
# call to a payment provider: for that, see docs/charge-once.md.
set -eu
amount=$1 think=${2:-0}
payment=${PAYMENT_ID:?name the payment, with the same id in each retry}
# The braces keep both keys in one slot of a cluster.
fence="fence:{$FENCING_RESOURCE}" account="account:{$FENCING_RESOURCE}"

redis() {
    # shellcheck disable=SC2086 # flags are words
    redis-cli ${REDIS:-} -e "$@"
}

redis FCALL leasehold_seal 1 "$fence" "$FENCING_TOKEN" >/dev/null
paid=$(redis HEXISTS "$account" "payment:$payment")
if [ "$paid" = 1 ]; then
    echo "token $FENCING_TOKEN: $payment is already paid"
    exit 0
fi
before=$(redis HGET "$account" balance)
: "${before:=0}"
sleep "$think"
redis FCALL leasehold_hset 2 "$fence" "$account" "$FENCING_TOKEN" \
    balance $((before + amount)) "payment:$payment" "$amount" >/dev/null
echo "token $FENCING_TOKEN: $before + $amount = $((before + amount))"
