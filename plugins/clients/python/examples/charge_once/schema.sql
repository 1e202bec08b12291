-- The tables of charge.py, the example that charges each payment only once.

-- The application's own table. After a decline, it raises `attempt` to ask for another try.
CREATE TABLE payment (
    id      text PRIMARY KEY,
    card    text NOT NULL,
    cents   bigint NOT NULL CHECK (cents > 0),
    attempt integer NOT NULL DEFAULT 1
);

-- An intent is a request to the payment provider, stored with its idempotency key before it is
-- sent. It is open until its result is known. Never delete a row, or change its key or request:
-- the provider may have got the request, and would take one with another key for a new charge.
CREATE TABLE intent (
    key        text PRIMARY KEY,
    payment    text NOT NULL REFERENCES payment,
    attempt    integer NOT NULL,
    request    text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    status     text NOT NULL DEFAULT 'open' CHECK (status IN ('open', 'charged', 'declined')),
    charge_id  text,
    UNIQUE (payment, attempt)
);

CREATE INDEX ON intent (created_at) WHERE status = 'open';
