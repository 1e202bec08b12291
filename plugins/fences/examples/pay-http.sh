#!/bin/sh
# Adds AMOUNT to an account that is stored in a file behind the fence proxy. The script seals (shows
# its token to the proxy, which from then on refuses older tokens), reads, and writes.
#
#   PAYMENT_ID=order-7 leasehold exec --resource account/42 -- pay-http.sh AMOUNT [SECONDS]
#
# SECONDS is a pause between the read and the write. STORE is the address of the proxy. The first
# line of the file is the balance, and each further line is the id of a payment.
#
# The lock can be lost after the write has succeeded, and the job may then be retried. So the id of
# the payment is stored in that same write, and a second run adds nothing. A fence cannot stop a
# call to a payment provider: for that, see docs/charge-once.md.
set -eu
amount=$1 think=${2:-0}
payment=${PAYMENT_ID:?name the payment, with the same id in each retry}
account="${STORE:-http://127.0.0.1:7080}/account/42"

# Runs curl with the fencing headers. If the name of the resource has characters other than letters,
# digits and -._~/, it must be percent-encoded in its header.
fenced() {
    curl -sS --fail-with-body \
        -H "Fencing-Resource: $FENCING_RESOURCE" -H "Fencing-Token: $FENCING_TOKEN" "$@"
}

# This read carries the token, so it also seals.
stored=$(fenced "$account") || { echo "$stored" >&2; exit 1; }
if printf '%s\n' "$stored" | sed 1d | grep -qxF -e "$payment"; then
    echo "token $FENCING_TOKEN: $payment is already paid"
    exit 0
fi
before=$(printf '%s\n' "$stored" | sed -n 1p)
sleep "$think"
updated=$(printf '%s\n' "$stored" "$payment" | sed "1s/.*/$((before + amount))/")
printf '%s\n' "$updated" | fenced -X PUT --data-binary @- "$account" >&2
echo "token $FENCING_TOKEN: $before + $amount = $((before + amount))"
