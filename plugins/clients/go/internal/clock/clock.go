// Package clock measures how much has passed of a lock's validity, the time for which the service
// has promised not to let the lock expire.
//
// No single clock is safe for that. The monotonic clock may stand still while the machine is
// suspended, and the wall clock can be set back. So an [Instant] has a reading of each clock, and
// the clock that has run furthest decides. A faulty clock can then shorten a validity, but cannot
// lengthen it.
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

// Since is the most time that any clock has counted. The wall clock is included because its step
// forward may be the only sign that a virtual machine was paused.
func (at Instant) Since(earlier Instant) time.Duration {
	return max(at.SteadySince(earlier), at.Wall-earlier.Wall)
}

// SteadySince is like Since, but leaves the wall clock out.
func (at Instant) SteadySince(earlier Instant) time.Duration {
	return max(at.Boot-earlier.Boot, at.Monotonic-earlier.Monotonic)
}

// Await waits until it can receive from event, the limit has passed or the context has ended. It
// reports whether it has received.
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
