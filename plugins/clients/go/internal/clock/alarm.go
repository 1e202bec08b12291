// A timer that is not late after a suspend of the machine.
//
// Go's timers stand still during a suspend, so a lock could expire without its holder being told.
// For a long sleep the alarm therefore also sets a wall timer: a timer of the operating system that
// fires when the wall clock reaches a given time. Where there is no such timer, the alarm rings
// after a short sleep, so that its owner can look at the clocks.

package clock

import (
	"io"
	"time"
)

const (
	// ShortSleep is the longest time for which an alarm relies on Go's timers alone.
	ShortSleep = time.Second
	// Go's timer runs beside a wall timer, which would be late if the clock were set back. It fires
	// backupDelay later, so that normally only the wall timer wakes the process.
	backupDelay = 10 * time.Millisecond
)

// Alarm calls Ring at the earliest of the times that were asked for, or soon after a suspend or a
// step of the wall clock has skipped that time. It may ring early. Its owner must not call its
// methods concurrently.
type Alarm struct {
	// Ring is called on a goroutine of its own. It must call Stop, or the alarm still counts as set.
	Ring func()
	// RuntimeOnly turns wall timers off, because a test's fake clock cannot drive them.
	RuntimeOnly bool

	at time.Time
	// The timers are nil while the alarm is not set.
	timer     *time.Timer
	wallTimer io.Closer
}

// RingWithin sets the alarm to ring after span, unless it is already set to ring by then.
func (a *Alarm) RingWithin(span time.Duration) {
	at := time.Now().Add(span)
	if a.timer != nil && !at.Before(a.at) {
		return
	}
	a.Stop()
	a.at = at
	a.timer = time.AfterFunc(a.setWallTimer(span), a.Ring)
}

// setWallTimer starts a wall timer if the span needs one, and returns the delay for Go's timer.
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
