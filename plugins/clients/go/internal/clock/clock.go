// Package clock is the clock that validity is counted on.
package clock

import (
	"context"
	"time"
)

var origin = time.Now()

// Instant is a reading of every clock.
type Instant struct {
	// Boot runs through a suspend. It is zero where the system has no such clock.
	Boot      time.Duration
	Monotonic time.Duration
	Wall      time.Duration
}

// Now reads the clocks.
func Now() Instant {
	now := time.Now()
	return Instant{Boot: boot(), Monotonic: now.Sub(origin), Wall: time.Duration(now.UnixNano())}
}

// Since is the most time that any clock has counted. A step of the wall clock may be the only
// trace of a paused machine.
func (at Instant) Since(earlier Instant) time.Duration {
	return max(at.SteadySince(earlier), at.Wall-earlier.Wall)
}

// SteadySince is like Since, but leaves the wall clock out.
func (at Instant) SteadySince(earlier Instant) time.Duration {
	return max(at.Boot-earlier.Boot, at.Monotonic-earlier.Monotonic)
}

// Await waits for the event until the limit has passed or the context has ended, and reports
// whether the event has come.
func Await(ctx context.Context, event <-chan struct{}, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-event:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// Sleep pauses, and returns the context's error if that ends first.
func Sleep(ctx context.Context, pause time.Duration) error {
	Await(ctx, nil, pause)
	return ctx.Err()
}
