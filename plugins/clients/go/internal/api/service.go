// Package api describes the requests and answers of the service.
package api

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// Service is what a client needs of Leasehold. The HTTP transport and the fake implement it.
//
// A call with a deadline is retried until then. It fails with a [*Problem] if the service refuses
// it, and with a [*NoAnswerError] if the service has not answered.
type Service interface {
	// Acquire calls request for each attempt, because the time left to wait shrinks.
	Acquire(ctx context.Context, request func() Acquire, deadline time.Time) (Grant, Delivery, error)
	// Withdraw ends an acquire, whether it waits, holds or has not arrived yet. It can also fail
	// with [ErrRouteRefused].
	Withdraw(ctx context.Context, request Acquire, deadline time.Time) error
	// CancelWait takes an acquire out of its queue, and reports whether it was there.
	CancelWait(ctx context.Context, request Acquire, deadline time.Time) (bool, error)
	// Release may share its request with other calls.
	Release(ctx context.Context, grant GrantID, deadline time.Time) error
	// ReleaseByToken is for a grant of any client. It reports false if that was released before.
	// It has a request of its own, so the repeats of a failed release use it too.
	ReleaseByToken(ctx context.Context, grant GrantID, deadline time.Time) (bool, error)
	Holders(ctx context.Context, resource string, deadline time.Time) ([]LockHolder, error)
	// GapBefore returns the time between the grant and the one before it in its lock's history.
	// That is [NoEarlierGrant] if there is none, and zero if the grant is not the newest.
	GapBefore(ctx context.Context, grant GrantID, deadline time.Time) (time.Duration, error)
	// Keep makes one attempt at some renewals and releases, and returns a result for each. A single
	// operation goes to its own route. A batch can also fail with [ErrRouteRefused].
	Keep(ctx context.Context, operations []Operation, limits Limits) ([]Result, error)
	// IsAddressPlausible reports whether any attempt has ended otherwise than by a lasting failure.
	// A wait is silent, so a standby may have reached Leasehold without an answer.
	IsAddressPlausible() bool
	CloseIdleConnections()
}

// Limits are those of an attempt that stays open after its time-out.
type Limits struct {
	Timeout time.Duration
	// HangUpAfter ends the attempt. The service is told of this limit.
	HangUpAfter time.Duration
	// OnOverdue is called at the time-out, at most once, and returns before the attempt does.
	OnOverdue func(failure error)
}

// Delivery says how a request was sent. It is valid after an error too.
type Delivery struct {
	// SentAt is a time before the last attempt was sent. A validity counts from it.
	SentAt clock.Instant
	// InDoubt is set if an attempt may have taken effect without an answer that says so.
	InDoubt bool
	// BatchEnded is nil unless the call has given up on a batch. It is closed when that has ended.
	BatchEnded <-chan struct{}
	// IsWaiter is the value for [Acquire.IsWaiter] in the next request of the same acquisition.
	IsWaiter bool
}

// Forever outlasts any process, and is short enough that a sum of two does not overflow.
const Forever = 100 * 365 * 24 * time.Hour

// NoEarlierGrant is longer than any gap between two grants.
const NoEarlierGrant time.Duration = math.MaxInt64

// Millis is a duration as the service spells it.
type Millis int64

// ToMillis rounds down.
func ToMillis(span time.Duration) Millis { return Millis(span.Milliseconds()) }

// Duration is between zero and [Forever], whatever an answer said.
func (m Millis) Duration() time.Duration {
	return time.Duration(min(max(m, 0), ToMillis(Forever))) * time.Millisecond
}

// NewID returns 23 letters and digits, which a node stores without an allocation. The first four
// are the time, so that consecutive ids lie together in the node's sorted map. The others are
// random. An id that began with a hyphen would pass for a flag.
func NewID() string {
	const length = 23
	const alphabet = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	id := make([]byte, 0, length)
	nowMs := uint64(time.Now().UnixMilli())
	for _, unit := range []uint64{62 * 62 * 62, 62 * 62, 62, 1} {
		id = append(id, alphabet[nowMs/unit%62])
	}
	for len(id) < length {
		// The runtime seeds this generator, ChaCha8, from the system.
		id = append(id, alphabet[rand.IntN(len(alphabet))])
	}
	return string(id)
}
