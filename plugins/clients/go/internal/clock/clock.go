// Package clock is the clock that validity is counted on.
package clock

import (
	"context"
	"time"
)

// Instant is a reading of every clock.
type Instant struct {
	// Boot runs through a suspend. It is zero where the system has no such clock.
	Boot time.Duration
	time time.Time
}

// Now reads the clocks.
func Now() Instant { return Instant{Boot: boot(), time: time.Now()} }

// Since is the most time that any clock has counted. A step of the wall clock may be the only
// trace of a paused machine.
func (at Instant) Since(earlier Instant) time.Duration {
	wall := at.time.Round(0).Sub(earlier.time.Round(0))
	return max(at.Boot-earlier.Boot, at.time.Sub(earlier.time), wall)
}

// Sleep pauses, and returns the context's error if that ends first.
func Sleep(ctx context.Context, pause time.Duration) error {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}
