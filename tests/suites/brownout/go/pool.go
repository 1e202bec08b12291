package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// The time that contention adds to every write, for each further multiple of the bearable writers.
	contentionCost = 0.05
	// A write sleeps, because real work would take the nodes' CPUs. database.py makes the tables.
	insertPayment = "INSERT INTO payments SELECT $1::bigint FROM speed, pg_sleep(write_s * slowdown * $2)"
	queryCanceled = "57014"
)

var errTimedOut = errors.New("the application has given up on a write")

// The ledger is the table of payments, which all pools share.
type ledger struct {
	url             string
	bearableWriters int
	writers         atomic.Int64
}

func (l *ledger) connect() *pgx.Conn {
	config, err := pgx.ParseConfig(l.url)
	must(err)
	// The table `speed` sets the duration of a write. The machine's disk must not add to it.
	config.RuntimeParams["synchronous_commit"] = "off"
	connection, err := pgx.ConnectConfig(context.Background(), config)
	must(err)
	_, err = connection.Prepare(context.Background(), insertPayment, insertPayment)
	must(err)
	return connection
}

func (l *ledger) insert(connection *pgx.Conn, id int64) error {
	writers := l.writers.Add(1)
	defer l.writers.Add(-1)
	crowding := max(1, float64(writers)/float64(l.bearableWriters))
	timesLonger := crowding * (1 + contentionCost*(crowding-1))
	return execute(connection, insertPayment, id, timesLonger)
}

// insertBy makes PostgreSQL cancel the write at the deadline.
func (l *ledger) insertBy(deadline time.Time, connection *pgx.Conn, id int64) error {
	// PostgreSQL takes 0 for no limit.
	leftMs := max(1, time.Until(deadline).Round(time.Millisecond).Milliseconds())
	// The limit can also cancel the COMMIT, after which pgx's own transaction would close the connection.
	err := execute(connection, fmt.Sprintf("BEGIN; SET LOCAL statement_timeout = %d", leftMs))
	if err == nil {
		err = l.insert(connection, id)
	}
	if err == nil {
		err = execute(connection, "COMMIT")
	}
	if err != nil {
		must(execute(connection, "ROLLBACK"))
	}
	return err
}

// execute returns errTimedOut or nil. Any other error ends the program.
func execute(connection *pgx.Conn, sql string, arguments ...any) error {
	_, err := connection.Exec(context.Background(), sql, arguments...)
	if problem, ok := errors.AsType[*pgconn.PgError](err); ok && problem.Code == queryCanceled {
		return errTimedOut
	}
	must(err)
	return nil
}

// poolSettings are explained by database.py's Pool. A time of 0 means that there is no limit.
type poolSettings struct {
	Size    int     `json:"size"`
	Timeout seconds `json:"timeout_s"`
	Limit   seconds `json:"limit_s"`
}

type pool struct {
	settings poolSettings
	ledger   *ledger
	// A channel serves its receivers in the order in which they began to wait.
	idle chan *pgx.Conn
}

func newPool(ledger *ledger, settings poolSettings) *pool {
	return &pool{settings, ledger, make(chan *pgx.Conn, settings.Size)}
}

func (p *pool) open() {
	for range p.settings.Size {
		p.idle <- p.ledger.connect()
	}
}

func (p *pool) close() {
	for range p.settings.Size {
		must((<-p.idle).Close(context.Background()))
	}
}

func (p *pool) write(id int64) error {
	deadline := time.Now().Add(p.settings.Limit.duration())
	var timeout <-chan time.Time
	if p.settings.Timeout != 0 {
		timeout = time.After(p.settings.Timeout.duration())
	}
	select {
	case <-timeout:
		return errTimedOut
	case connection := <-p.idle:
		defer func() { p.idle <- connection }()
		if p.settings.Limit == 0 {
			return p.ledger.insert(connection, id)
		}
		return p.ledger.insertBy(deadline, connection, id)
	}
}
