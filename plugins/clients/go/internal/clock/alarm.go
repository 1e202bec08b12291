package clock

import (
	"io"
	"time"
)

const (
	// ShortSleep is the longest that an alarm relies on Go's timers, which stand still during a
	// suspend. For more it needs a wall timer of the system, or else it rings early.
	ShortSleep = time.Second
	// Go's timer backs a wall timer up against a clock that is set back. It is this much later, so
	// that normally only one of them wakes the process.
	backupDelay = 10 * time.Millisecond
)

// Alarm calls a function by the earliest of the times that were asked for, and soon after a suspend
// or a step of the wall clock has skipped that time. It may ring early. Its owner must not call
// its methods concurrently.
type Alarm struct {
	// Ring is called on a goroutine of its own. It must call Stop, or the alarm still counts as set.
	Ring func()
	// RuntimeOnly leaves the system's timers alone, which a test's clock cannot drive.
	RuntimeOnly bool

	at time.Time
	// The timers are nil while the alarm is not set.
	timer     *time.Timer
	wallTimer io.Closer
}

// RingWithin sets the alarm, unless it rings that soon already.
func (a *Alarm) RingWithin(span time.Duration) {
	at := time.Now().Add(span)
	if a.timer != nil && !at.Before(a.at) {
		return
	}
	a.Stop()
	a.at = at
	a.timer = time.AfterFunc(a.setWallTimer(span), a.Ring)
}

// setWallTimer returns how long Go's timer may sleep.
func (a *Alarm) setWallTimer(span time.Duration) time.Duration {
	if a.RuntimeOnly || span <= ShortSleep {
		return span
	}
	wallTimer, err := startWallTimer(a.at, a.Ring)
	if err != nil {
		return ShortSleep
	}
	a.wallTimer = wallTimer
	return span + backupDelay
}

// Stop clears the alarm.
func (a *Alarm) Stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
	if a.wallTimer != nil {
		_ = a.wallTimer.Close() // At worst it rings once more.
		a.wallTimer = nil
	}
}
