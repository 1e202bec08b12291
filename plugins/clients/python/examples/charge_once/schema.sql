-- The application's own table. After a decline, it raises `attempt` to ask for another try.
CREATE TABLE payment (
    id      text PRIMARY KEY,
    card    text NOT NULL,
    cents   bigint NOT NULL CHECK (cents > 0),
    attempt integer NOT NULL DEFAULT 1
);

-- A request that the provider may have got. Never delete a row, or change its key or request.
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
