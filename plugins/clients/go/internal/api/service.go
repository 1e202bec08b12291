// Package api describes the requests and answers of the service, and the interface [Service]
// through which a client sends them.
//
// A call is one thing that the client wants from the service, such as an acquire. It consists of
// attempts, each of which is one HTTP request, or one operation in a batch (a request that carries
// several calls).
package api

import (
	"context"
	"math/rand/v2"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// Service is what a client needs of Leasehold. The HTTP transport and the fake implement it.
//
// A call with a deadline is retried until then. It fails with a [*Problem] if the service refuses
// it, and with a [*NoAnswerError] if the service has not answered.
type Service interface {
	// Acquire asks for a lock. It calls request for each attempt, because the time left to wait
	// shrinks.
	Acquire(ctx context.Context, request func() Acquire, deadline time.Time) (Grant, Delivery, error)
	// Withdraw ends an acquire, whether it waits, holds or has not arrived yet. It can also fail
	// with [ErrRouteRefused].
	Withdraw(ctx context.Context, request Acquire, deadline time.Time) error
	// CancelWait takes an acquire out of its queue, and reports whether it was there.
	CancelWait(ctx context.Context, request Acquire, deadline time.Time) (bool, error)
	// Release ends a grant of this client. It may travel in a batch with other calls.
	Release(ctx context.Context, report Report, deadline time.Time) error
	// ReleaseByToken ends a grant of any client, and reports false if the grant was released before.
	// It never travels in a batch, so the background retries of a failed Release use it too.
	ReleaseByToken(ctx context.Context, report Report, deadline time.Time) (bool, error)
	// Holders returns the current holders of a lock.
	Holders(ctx context.Context, resource string, deadline time.Time) ([]LockHolder, error)
	// Keep makes one attempt at some renewals for the keeper, which times its own retries. It returns
	// a result for each operation. Several operations are sent as a batch, which can also fail with
	// [ErrRouteRefused].
	Keep(ctx context.Context, operations []Operation, limits Limits) ([]Result, error)
	// IsAddressPlausible reports whether the configured servers may be Leasehold. It is false while
	// every attempt so far has failed with a sign of a wrong setting, such as a bad certificate. Any
	// other outcome makes it true, even one without an answer, because Leasehold too is silent while
	// a request waits for a lock.
	IsAddressPlausible() bool
	CloseIdleConnections()
}

// Limits are the times for an attempt of [Service.Keep]. Such an attempt stays open after its
// timeout, because a late answer still renews the locks.
type Limits struct {
	// Timeout is when the attempt is reported as failed, through OnOverdue.
	Timeout time.Duration
	// HangUpAfter is when the attempt is cancelled. The service is told of this limit.
	HangUpAfter time.Duration
	// OnOverdue is called at the timeout, at most once. It has returned before Keep returns.
	OnOverdue func(failure error)
}

// Delivery says how a request was sent. It is valid after an error too.
type Delivery struct {
	// SentAt is a time just before the last attempt was sent. A grant's validity counts from it.
	SentAt clock.Instant
	// InDoubt is set if an attempt may have taken effect without an answer that says so.
	InDoubt bool
	// BatchEnded is nil unless the caller gave up while its request was in flight in a batch. The
	// channel is closed when that batch has ended.
	BatchEnded <-chan struct{}
	// IsWaiter is the value for [Acquire.IsWaiter] if the caller repeats this acquire.
	IsWaiter bool
}

// Forever outlasts any process, and is short enough that a sum of two does not overflow.
const Forever = 100 * 365 * 24 * time.Hour

// Millis is a duration in milliseconds, as in the service's JSON.
type Millis int64

// ToMillis converts a duration, and rounds down.
func ToMillis(span time.Duration) Millis { return Millis(span.Milliseconds()) }

// Duration converts the value and clamps it between zero and [Forever], so that no number in an
// answer can cause an overflow.
func (m Millis) Duration() time.Duration {
	return time.Duration(min(max(m, 0), ToMillis(Forever))) * time.Millisecond
}

// NewID returns a new request id. It has 23 characters, which a node can store without an
// allocation. The first four are the time, so that consecutive ids lie together in the node's
// sorted map, and the others are random. All are letters or digits, because an id that began with a
// hyphen would pass for a flag on a command line.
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
