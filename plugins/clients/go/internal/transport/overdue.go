package transport

import (
	"context"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/dial"
)

// overdueWatch reports that an exchange is late, and lets it run on.
type overdueWatch struct {
	timeout time.Duration
	report  func(soFar exchangeInfo)
	// hasReported may be read once the watch is stopped.
	hasReported bool
}

// start returns the context for the exchange. Stopping waits for a report that has begun.
func (w *overdueWatch) start(
	ctx context.Context, connection *connectionTrace,
) (watched context.Context, stop func()) {
	var once sync.Once
	expire := func() {
		once.Do(func() {
			w.hasReported = true
			w.report(connection.info())
		})
	}
	timer := afterTimeout(w.timeout, expire)
	return dial.WithOvertime(ctx, expire), func() {
		timer.Stop()
		once.Do(func() {})
	}
}

func (c *call) wasOverdue() bool { return c.overdue != nil && c.overdue.hasReported }
