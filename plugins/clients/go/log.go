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

// tally sums up the locks that one event concerns, so that a thousand make one line in the log.
// The line names the first.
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

func (g *Guard) logLoss(loss error) {
	if loss == nil || g.isLossLogged.Load() {
		return
	}
	// The keeper logs all locks that were lost together in one line. It misses only a loss that the
	// answer to the release has shown, or that of a guard which the keeper has forgotten.
	g.client.keeper.replan(g)
	var lost tally
	lost.addLoss(g, loss)
	lost.log(g.client.log(), slog.LevelWarn, messageLost)
}
