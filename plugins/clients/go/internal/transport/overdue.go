// Lets a renewal's request report its timeout and still stay open. Such a request is overdue.
//
// The timeout of a renewal is short, so that there is time to retry before the lock is lost. If the
// timeout also cancelled the request, no renewal would ever succeed on a network that is slower
// than that. So the client retries at the timeout, and also accepts the late answer.

package transport

import (
	"context"
	"sync"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/dial"
)

// overdueWatch calls report once, when an exchange (one HTTP request and its answer) has passed the
// timeout, or when its dial has timed out.
type overdueWatch struct {
	timeout time.Duration
	report  func(soFar exchangeInfo)
	// hasReported may be read once the watch is stopped.
	hasReported bool
}

// start starts the timer, and returns the context for the exchange. After stop has returned, no
// report is running and none will begin.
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
		// This waits for a report that has begun, and otherwise uses up the Once.
		once.Do(func() {})
	}
}

func (c *call) wasOverdue() bool { return c.overdue != nil && c.overdue.hasReported }
