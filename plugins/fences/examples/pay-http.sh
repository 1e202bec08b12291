#!/bin/sh
# Adds AMOUNT to an account in a file behind the fence proxy: seal and read, think, write.
#
#   PAYMENT_ID=order-7 leasehold exec --resource account/42 -- pay-http.sh AMOUNT [SECONDS]
#
# SECONDS is how long it thinks. STORE is the address of the proxy.
# The file has the balance in its first line, and the id of a payment in each further one.
#
# A lock can be lost after the write, so the payment's id is stored in that same write, and a second
# run adds nothing. A fence cannot stop a call to a payment provider: that needs docs/charge-once.md.
set -eu
amount=$1 think=${2:-0}
payment=${PAYMENT_ID:?name the payment, with the same id in each retry}
# Letters, digits and slashes stand for themselves; whatever else is in a name is percent-encoded.
account="${STORE:-http://127.0.0.1:7080}/account/42"

fenced() {
    curl -sS --fail-with-body \
        -H "Fencing-Resource: $FENCING_RESOURCE" -H "Fencing-Token: $FENCING_TOKEN" "$@"
}

# A read with a token is one that seals first.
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
