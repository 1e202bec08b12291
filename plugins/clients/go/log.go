// The log lines about the state of locks. An outage affects all locks of a client at once, so the
// locks that one event concerns share a line.

package leasehold

import (
	"context"
	"log/slog"
)

const (
	messageUncertain = "leasehold: a renewal failed, so a lock is uncertain: " +
		"the lock is lost unless a retry succeeds in time"
	messageHeldAgain     = "leasehold: lock is held again"
	messageLost          = "leasehold: lock is lost"
	messageReleaseFailed = "leasehold: releasing a lock failed, " +
		"so the lock may stay held until a repeat succeeds or its TTL expires"
)

// tally counts the locks that one event concerns, so that a thousand locks make one line in the
// log. The line has the count, and the name and error of the first lock.
type tally struct {
	count    int
	resource string
	err      error
}

func (t *tally) add(g *Guard, err error) {
	if t.count == 0 {
		t.resource = g.Resource()
		t.err = err
	}
	t.count++
}

// addLoss counts a guard's loss, unless it is nil or has been logged.
func (t *tally) addLoss(g *Guard, loss error) {
	if loss != nil && !g.isLossLogged.Swap(true) {
		t.add(g, loss)
	}
}

func (t *tally) log(logger *slog.Logger, level slog.Level, message string) {
	if t.count == 0 {
		return
	}
	attrs := []slog.Attr{slog.String("resource", t.resource), slog.Int("locks", t.count)}
	if t.err != nil {
		attrs = append(attrs, slog.Any("error", t.err))
	}
	logger.LogAttrs(context.Background(), level, message, attrs...)
}

// logLoss logs the loss of the guard's lock, unless loss is nil or has been logged already.
func (g *Guard) logLoss(loss error) {
	if loss == nil || g.isLossLogged.Load() {
		return
	}
	// The keeper, which renews the locks, gets the first chance, because it logs all locks that were
	// lost together in one line. The code below logs only what the keeper misses: a loss that the
	// answer to the release has shown, or the loss of a guard that the keeper no longer tracks.
	g.client.keeper.replan(g)
	var lost tally
	lost.addLoss(g, loss)
	lost.log(g.client.log(), slog.LevelWarn, messageLost)
}
