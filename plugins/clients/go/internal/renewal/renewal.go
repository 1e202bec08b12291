// Package renewal decides when a grant is renewed, lost and released. docs/client-design.md has the
// rules and their reasons.
//
// A [Renewal] is the state machine behind a guard, the application's handle on a lock. Its state
// follows the service's answers, and its [Phase] follows the work that the application does under
// the lock. It reads no clock and sends nothing. The guard gives it the time, and the keeper, which
// renews all locks of a client, asks it for the next request and reports the outcome.
//
// The validity is the time for which the service has promised not to let the grant expire. It
// counts from when the request was sent, on the clock that has run furthest. So a guard never
// claims a lock for longer than the service keeps it. No event revives a lock that was lost,
// because the work may already have been told to stop.
package renewal

import (
	"errors"
	"fmt"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

const (
	// The validity ends this much early, so that a timer that is late still reports a loss in time.
	margin = 50 * time.Millisecond
	// stopGrace is how long work that has run for longer than [Terms.MaxHold] gets to stop before its
	// grant is released.
	stopGrace = time.Second
	// A renewal is due when this share of the TTL is left, which is time for retries and a failover.
	renewAtShare = 2.0 / 3
	// After a long wait, a new grant with less than this share of its TTL left is renewed before the
	// work begins. See IsShortAfterWait.
	beginWithShare = 3.0 / 5
	// A renewal may be sent this share of the TTL early, to join a batch (one request for several
	// locks). It is also the least interval between two successful renewals.
	earlyShare = 1.0 / 10
	// With less than this share of the TTL left, an unanswered renewal is retried in a request of its
	// own, in case batches do not get through. See GoesAlone.
	aloneBelowShare = 1.0 / 2
	// The backoff after a failure is at most this share of the TTL, so that even a short TTL has room
	// for a dozen attempts.
	backoffShare = 1.0 / 20
	// backoffMax caps the backoff of a long TTL, so that a retry follows soon after the service has
	// elected a new leader.
	backoffMax = 300 * time.Millisecond
)

// Share returns a fraction of a TTL.
func Share(ttl time.Duration, share float64) time.Duration {
	return time.Duration(share * float64(ttl))
}

// The causes of a loss, besides an [*api.Problem].
var (
	ErrExpired = errors.New("no renewal was confirmed in time")
	// ErrClockJumped replaces ErrExpired if only the wall clock says that the validity is over.
	// Otherwise the author of a test that moves the clock would go looking for a stall.
	ErrClockJumped = errors.New("the wall clock has jumped past the end of the lock's validity, " +
		"because the clock was set or the machine was paused")
	ErrMaxHold  = errors.New("the lock reached its maximum hold time (MaxHold)")
	ErrShutdown = errors.New("the client is closed")
)

// state is what the service's answers have said about the grant.
type state int

const (
	// The last answer was good.
	confirmed state = iota
	// A renewal is under way.
	sending
	// The last renewal has failed.
	backoff
	// An operator is force-releasing the lock. It keeps its validity, and cannot be renewed.
	//
	// The order of the states matters: from draining on, the state only moves down this list.
	draining
	// The validity has ended, although the service may still have the grant.
	expired
	// The service no longer has the grant.
	ended
)

// Phase is what the holder does with the grant. No phase leads back to Active.
type Phase int

const (
	// Over means that the client neither renews the grant nor plans its release.
	Over Phase = iota
	// Active is the only phase in which work may rely on the lock.
	Active
	// Stopping means that the client shuts down. The grant is renewed until its work ends.
	Stopping
	// PastMaxHold means that the work has run for longer than MaxHold, and has been told that its
	// lock is lost. The grant is released after stopGrace.
	PastMaxHold
	// Releasing means that the release is being sent.
	Releasing
)

// isWorking reports whether the grant is renewed because work is running under it. Only in these
// phases does the end of the validity end the phase. A grant that waits for its release must be
// released even after its validity has ended, because a failover gives every grant its whole TTL
// again.
func (p Phase) isWorking() bool { return p == Active || p == Stopping }

// Terms are fixed at the grant.
type Terms struct {
	TTL time.Duration
	// MaxHold is the time after which the lock counts as lost, even if its work goes on. It counts
	// from the arrival of the grant. Zero means no limit.
	MaxHold time.Duration
}

// deadline is a span from an instant. The two stay apart because the clocks can disagree about
// how much of the span has passed.
type deadline struct {
	from clock.Instant
	span time.Duration
}

func (d deadline) left(now clock.Instant) time.Duration { return d.span - now.Since(d.from) }

// Renewal is the state of one grant. Call [Renewal.Advance] with the time before any other method.
type Renewal struct {
	terms    Terms
	began    clock.Instant
	state    state
	phase    Phase
	validity deadline
	nextTry  deadline
	// grace ends when the grant is released in the phase PastMaxHold.
	grace deadline
	// slack is how much earlier than nextTry a confirmed lock may be renewed.
	slack   time.Duration
	failure error
	loss    error
}

// New returns the renewal of a grant that was asked for at sentAt, and has arrived now.
func New(now, sentAt clock.Instant, validFor time.Duration, terms Terms) Renewal {
	r := Renewal{terms: terms, began: now, phase: Active, slack: Share(terms.TTL, earlyShare)}
	r.validity = deadline{sentAt, validFor - margin}
	r.nextTry = deadline{now, r.untilRenewal(now)}
	r.Advance(now)
	return r
}

// IsShortAfterWait reports whether a long wait has left a new grant so little validity that the
// client should repeat the acquire, which renews the grant.
//
// The service subtracts a margin for clock drift from the validity, and that margin grows with the
// wait. A repeat of the acquire does not wait, so it brings the whole validity. If the request took
// less than a TTL, the cause is a slow network, and a repeat would gain nothing.
func (r *Renewal) IsShortAfterWait() bool {
	return r.began.Since(r.validity.from) > r.terms.TTL &&
		r.Validity(r.began) < Share(r.terms.TTL, beginWithShare)
}

// Phase returns the current phase.
func (r *Renewal) Phase() Phase { return r.phase }

// IsAbandoned reports whether the client has given up on a grant that the service may still have.
func (r *Renewal) IsAbandoned() bool { return r.phase == Over && r.state != ended }

// Failure is why the last renewal has failed, or nil.
func (r *Renewal) Failure() error { return r.failure }

// Loss is why the lock was lost before its work ended, or nil.
func (r *Renewal) Loss() error { return r.loss }

// Validity is how long the service is certain not to let the grant expire, in any phase.
func (r *Renewal) Validity(now clock.Instant) time.Duration { return max(r.validity.left(now), 0) }

// Remaining is how long work may rely on the lock.
func (r *Renewal) Remaining(now clock.Instant) time.Duration {
	if r.phase != Active {
		return 0
	}
	return r.UntilChange(now)
}

// UntilChange is how long it takes until time alone ends the phase. When the phase PastMaxHold is
// over, the keeper must call [Renewal.EndWork].
func (r *Renewal) UntilChange(now clock.Instant) time.Duration {
	if r.phase == PastMaxHold {
		return r.grace.left(now)
	}
	if !r.phase.isWorking() {
		return api.Forever
	}
	return min(r.Validity(now), r.untilMaxHold(now))
}

// Advance applies the passing of time.
func (r *Renewal) Advance(now clock.Instant) {
	if r.untilMaxHold(now) <= 0 {
		// The grace counts from now, and not from the end of MaxHold. After a stall of the process it
		// could otherwise be over before the work has been told to stop.
		r.grace = deadline{now, stopGrace}
		r.lose(PastMaxHold, ErrMaxHold)
	}
	if r.Validity(now) > 0 {
		return
	}
	r.state = max(r.state, expired)
	switch {
	case !r.phase.isWorking():
	case now.SteadySince(r.validity.from) < r.validity.span-margin:
		// By the other clocks the lock is still valid. The comparison leaves a margin because the
		// clocks are not read at the same moment, and that small difference must not pass for a jump.
		r.lose(Over, ErrClockJumped)
	case r.failure != nil:
		r.lose(Over, fmt.Errorf("%w (%w)", ErrExpired, r.failure))
	default:
		r.lose(Over, ErrExpired)
	}
}

// Step is a renewal that a grant will need.
type Step struct {
	// In is the time until it is due.
	In time.Duration
	// Slack is how much earlier it may be sent, to share a batch with others.
	Slack time.Duration
}

// Next returns the next renewal, if there is one to plan.
func (r *Renewal) Next(now clock.Instant) (Step, bool) {
	if !r.isRenewable() || r.state == sending {
		return Step{}, false
	}
	step := Step{In: r.nextTry.left(now)}
	if r.state == confirmed {
		step.Slack = r.slack
	}
	return step, true
}

// GoesAlone reports whether the next renewal should be a request of its own, and not part of a
// batch. That is so if the last attempt got no answer from Leasehold, and the validity is running
// out. A gateway may fail every batch in a way that looks like an outage, and the lock would then
// be lost although a single renewal would get through.
func (r *Renewal) GoesAlone(now clock.Instant) bool {
	_, wasAnswered := api.AsProblem(r.failure)
	return r.state == backoff && !wasAnswered && r.Validity(now) < Share(r.terms.TTL, aloneBelowShare)
}

// Send notes that the next renewal is on its way.
func (r *Renewal) Send() { r.state = sending }

// Resend makes the request due again at once, after a gateway has refused the batch that it was in.
// That does not count as a failure, so the lock does not become uncertain.
func (r *Renewal) Resend(now clock.Instant) {
	r.nextTry = deadline{from: now}
	if r.failure == nil {
		r.enter(confirmed)
	} else {
		r.enter(backoff)
	}
}

// Renewed applies a successful renewal. It neither revives a lost lock nor shortens a validity.
func (r *Renewal) Renewed(now, sentAt clock.Instant, validFor time.Duration) {
	r.enter(confirmed)
	if r.isRenewable() {
		r.extend(now, deadline{sentAt, validFor - margin})
		r.confirm(now)
	}
}

// RenewedLate applies a renewal that has succeeded after its timeout was applied as a failure.
// Unlike Renewed it leaves the state sending as it is, because a retry may be in flight.
func (r *Renewal) RenewedLate(now, sentAt clock.Instant, validFor time.Duration) {
	if r.isRenewable() && r.extend(now, deadline{sentAt, validFor - margin}) {
		r.confirm(now)
	}
}

// CanGainFrom reports whether the answer to a renewal that was sent at sentAt can still lengthen
// the validity. It cannot once a later renewal has succeeded.
func (r *Renewal) CanGainFrom(now, sentAt clock.Instant) bool {
	return r.isRenewable() && now.Since(sentAt) < now.Since(r.validity.from)
}

// Failed applies a failed renewal that says nothing about the grant. The jitter is from 0 to 1.
func (r *Renewal) Failed(now clock.Instant, failure error, jitter float64) {
	pause := Share(min(Share(r.terms.TTL, backoffShare), backoffMax), (1+jitter)/2)
	// A server's advice is followed only as far as it leaves time for another attempt.
	advice := min(api.RetryAfter(failure), r.Validity(now)/2)
	r.failure = failure
	r.enter(backoff)
	r.nextTry = deadline{now, pause + advice}
}

// Refused applies the service's refusal to renew this very grant.
func (r *Renewal) Refused(now clock.Instant, problem *api.Problem, jitter float64) {
	switch {
	case problem.EndsGrant():
		r.state = ended
		r.lose(Over, problem)
	case problem.Reason == "draining":
		r.failure = problem
		r.enter(draining)
	default:
		r.Failed(now, problem, jitter)
	}
}

// EndWork notes that the work has ended. If the phase is then Releasing, the caller must send the
// release. That includes an expired grant, which a failover may have prolonged.
func (r *Renewal) EndWork(clock.Instant) {
	if r.state != ended {
		r.phase = Releasing
	}
}

// Released notes that the service has confirmed the release.
func (r *Renewal) Released() { r.state, r.phase = ended, Over }

// ShutDown tells the work that its lock is lost, but keeps the grant until the work has ended.
func (r *Renewal) ShutDown(clock.Instant) {
	if r.phase == Active {
		r.lose(Stopping, ErrShutdown)
	}
}

// Abandon gives up on a grant whose release has failed, or whose work has outlasted a shutdown.
func (r *Renewal) Abandon() { r.lose(Over, ErrShutdown) }

// lose moves to the next phase. The cause counts as the loss only if the work still relied on the
// lock.
func (r *Renewal) lose(next Phase, cause error) {
	if r.phase == Active {
		r.loss = cause
	}
	r.phase = next
}

// enter changes the state, unless renewals have ended for good.
func (r *Renewal) enter(next state) {
	if r.state < draining {
		r.state = next
	}
}

func (r *Renewal) isRenewable() bool { return r.phase.isWorking() && r.state < draining }

// extend adopts the given validity if it ends later than the current one, and reports whether it
// did.
func (r *Renewal) extend(now clock.Instant, validity deadline) bool {
	if validity.left(now) <= r.validity.left(now) {
		return false
	}
	r.validity = validity
	return true
}

// confirm plans the renewal after a good answer.
func (r *Renewal) confirm(now clock.Instant) {
	r.failure = nil
	if r.state == backoff {
		r.state = confirmed
	}
	// Without a least interval, answers with little validity would cause a stream of renewals.
	tenth := Share(r.terms.TTL, earlyShare)
	r.nextTry = deadline{now, max(r.untilRenewal(now), tenth)}
	r.slack = min(tenth, r.nextTry.span-tenth)
}

func (r *Renewal) untilRenewal(now clock.Instant) time.Duration {
	return r.validity.left(now) - Share(r.terms.TTL, renewAtShare)
}

func (r *Renewal) untilMaxHold(now clock.Instant) time.Duration {
	if r.terms.MaxHold == 0 || !r.phase.isWorking() {
		return api.Forever
	}
	return r.terms.MaxHold - now.Since(r.began)
}
