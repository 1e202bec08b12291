// Package renewal decides when a grant is renewed, lost and released. It reads no clock and does
// no I/O: the time is an argument.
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
	// Work that has passed its longest hold has this long to stop before the grant is released.
	stopGrace = time.Second
	// With jitter, retries are at most twice this far apart, so one soon follows an election.
	maxBackoff = 150 * time.Millisecond
)

// The causes of a loss, besides an [*api.Problem].
var (
	ErrExpired  = errors.New("no renewal was confirmed in time")
	ErrMaxHold  = errors.New("the lock reached its maximum hold time (MaxHold)")
	ErrShutdown = errors.New("the client is closed")
)

// Phase is where a grant is in its life. No phase leads back to Active.
type Phase int

const (
	// Abandoned means that the grant is no longer renewed. It ends with its TTL, or with a release.
	Abandoned Phase = iota
	// Active is the only phase in which work may rely on the lock.
	Active
	// Stopping means that the client shuts down. The grant is renewed until its work ends.
	Stopping
	// Overdue means that the work has passed its longest hold, and the grant is released soon.
	Overdue
	// Kept means that the work has ended, and the grant is released when AtLeast is over.
	Kept
	// Releasing means that the holder is sending the release.
	Releasing
	// Left means that a shutdown has left the grant to its TTL on purpose, to honour AtLeast.
	Left
	// Freed means that the service has confirmed the end of the grant.
	Freed
)

// IsOver reports whether the client has stopped looking after the grant.
func (p Phase) IsOver() bool { return p == Abandoned || p == Left || p == Freed }

// isScheduled reports whether the passing of time matters in this phase.
func (p Phase) isScheduled() bool { return !p.IsOver() && p != Releasing }

// isWorking reports whether the grant is renewed for its work. Only then does it matter that the
// validity ends: a failover may prolong the grant, so a release is due all the same.
func (p Phase) isWorking() bool { return p == Active || p == Stopping }

// requestState says whether a renewal or release may be sent.
type requestState int

const (
	idle requestState = iota
	inFlight
	// An operator drains the grant: it keeps its validity, and is never renewed again.
	draining
)

// Terms are fixed at the grant.
type Terms struct {
	TTL time.Duration
	// MaxHold and AtLeast count from the arrival of the grant. Zero turns them off.
	MaxHold time.Duration
	AtLeast time.Duration
}

// deadline is a span from an instant. The two stay apart because the clocks can disagree about
// how much of the span has passed.
type deadline struct {
	from clock.Instant
	span time.Duration
}

func (d deadline) left(now clock.Instant) time.Duration { return d.span - now.Since(d.from) }

// Lease is the state of one grant. Call [Lease.Advance] with the time before any other method.
type Lease struct {
	terms      Terms
	began      clock.Instant
	phase      Phase
	request    requestState
	validity   deadline
	nextTry    deadline
	grace      deadline
	isShutDown bool
	failure    error
	loss       error
}

// New returns the lease of a grant that was asked for at sentAt, and has arrived now.
func New(now, sentAt clock.Instant, validFor time.Duration, terms Terms) Lease {
	lease := Lease{terms: terms, began: now, phase: Active}
	lease.validity = deadline{sentAt, validFor - margin}
	lease.nextTry = deadline{now, lease.untilRenewal(now)}
	lease.Advance(now)
	return lease
}

// IsShortAfterWait reports whether a long wait has left a new grant too little validity.
//
// The service's margin for clock drift grows with the wait. A repeat of the acquire does not wait,
// so it brings the whole validity. If the request took less than a TTL, the cause is a slow
// network, and a repeat would gain nothing.
func (l *Lease) IsShortAfterWait() bool {
	return l.began.Since(l.validity.from) > l.terms.TTL && l.Validity(l.began) < l.terms.TTL/5*3
}

// Phase returns the current phase.
func (l *Lease) Phase() Phase { return l.phase }

// Failure is why the last renewal has failed, or nil.
func (l *Lease) Failure() error { return l.failure }

// Loss is why the lock was lost before its work ended, or nil.
func (l *Lease) Loss() error { return l.loss }

// Validity is how long the service is certain not to let the grant expire, in any phase.
func (l *Lease) Validity(now clock.Instant) time.Duration { return max(l.validity.left(now), 0) }

// Remaining is how long work may rely on the lock.
func (l *Lease) Remaining(now clock.Instant) time.Duration {
	if l.phase != Active {
		return 0
	}
	return l.UntilChange(now)
}

// UntilChange is how long it takes until time alone changes the phase.
func (l *Lease) UntilChange(now clock.Instant) time.Duration {
	if !l.phase.isWorking() {
		return api.Forever
	}
	return min(l.Validity(now), l.untilMaxHold(now))
}

// Advance applies the passing of time.
func (l *Lease) Advance(now clock.Instant) {
	if l.untilMaxHold(now) <= 0 {
		// It counts from now, since a stall may have used up the time before the work was told.
		l.grace = deadline{now, stopGrace}
		l.lose(Overdue, ErrMaxHold)
	}
	if !l.phase.isWorking() || l.Validity(now) > 0 {
		return
	}
	if l.failure != nil {
		l.lose(Abandoned, fmt.Errorf("%w (%w)", ErrExpired, l.failure))
		return
	}
	l.lose(Abandoned, ErrExpired)
}

// Step is a request that a lease will need.
type Step struct {
	Verb api.Verb
	// In is the time until it is due.
	In time.Duration
	// Slack is how much earlier it may be sent, to share a batch with others.
	Slack time.Duration
}

// Next returns the next request, if there is one to plan.
func (l *Lease) Next(now clock.Instant) (Step, bool) {
	if !l.phase.isScheduled() || l.request == inFlight {
		return Step{}, false
	}
	validity := l.Validity(now)
	endsBeforeAtLeast := validity > 0 && validity <= l.untilAtLeast(now)
	if l.request == idle && (l.phase.isWorking() || endsBeforeAtLeast) {
		renew := Step{Verb: api.Renew, In: l.nextTry.left(now)}
		if l.failure == nil {
			renew.Slack = l.minInterval()
		}
		return renew, true
	}
	if l.phase.isWorking() {
		return Step{}, false
	}
	release := Step{Verb: api.Release, In: l.untilAtLeast(now)}
	if l.phase == Overdue {
		release.In = max(release.In, l.grace.left(now))
	}
	return release, true
}

// Sending notes that the next request is on its way.
func (l *Lease) Sending() { l.request = inFlight }

// Renewed applies a renewal. It neither revives a lease nor shortens its validity.
func (l *Lease) Renewed(now, sentAt clock.Instant, validFor time.Duration) {
	l.request = idle
	if l.phase.IsOver() {
		return
	}
	l.extend(now, deadline{sentAt, validFor - margin})
	l.planRenewal(now)
}

// RenewedLate applies a renewal whose time-out was applied as its failure. Another request may be
// on its way.
func (l *Lease) RenewedLate(now, sentAt clock.Instant, validFor time.Duration) {
	if l.isRenewable() && l.extend(now, deadline{sentAt, validFor - margin}) {
		l.planRenewal(now)
	}
}

// CanGainFrom reports whether the answer to a renewal can still lengthen the validity.
func (l *Lease) CanGainFrom(now, sentAt clock.Instant) bool {
	return l.isRenewable() && now.Since(sentAt) < now.Since(l.validity.from)
}

// Failed applies a failed renewal that says nothing about the grant. The jitter is from 0 to 1.
func (l *Lease) Failed(now clock.Instant, failure error, jitter float64) {
	// A short TTL needs a short backoff, to leave room for a dozen attempts.
	backoff := min(l.terms.TTL/40, maxBackoff)
	backoff += time.Duration(jitter * float64(backoff))
	// A server's advice is followed only as far as it leaves time for another attempt.
	advice := min(api.RetryAfter(failure), l.Validity(now)/2)
	l.failure = failure
	l.request = idle
	l.nextTry = deadline{now, backoff + advice}
}

// Refused applies the service's refusal to renew this very grant.
func (l *Lease) Refused(now clock.Instant, problem *api.Problem, jitter float64) {
	switch {
	case problem.EndsGrant():
		l.lose(Freed, problem)
	case problem.Reason == "draining":
		l.failure = problem
		l.request = draining
	default:
		l.Failed(now, problem, jitter)
	}
}

// WaiveAtLeast lets the grant be released as soon as its work ends.
func (l *Lease) WaiveAtLeast() { l.terms.AtLeast = 0 }

// EndWork notes that the work has ended. If the phase is then Releasing, the caller must send the
// release. That includes an abandoned grant, which a failover may have prolonged.
func (l *Lease) EndWork(now clock.Instant) {
	switch {
	case l.phase == Freed:
	case l.untilAtLeast(now) <= 0:
		l.phase = Releasing
	case l.isShutDown:
		l.phase = Left
	default:
		l.phase = Kept
	}
}

// Released notes that the service has confirmed the release.
func (l *Lease) Released() { l.phase = Freed }

// ShutDown tells the work that its lock is lost, but keeps the grant until the work has ended.
func (l *Lease) ShutDown(now clock.Instant) {
	l.isShutDown = true
	switch {
	case l.phase == Active:
		l.lose(Stopping, ErrShutdown)
	case l.phase == Kept && l.untilAtLeast(now) > 0:
		l.phase = Left
	}
}

// Abandon gives up on a grant whose release has failed, or whose work has outlasted a shutdown.
func (l *Lease) Abandon() {
	if !l.phase.IsOver() {
		l.lose(Abandoned, ErrShutdown)
	}
}

func (l *Lease) lose(next Phase, cause error) {
	if l.phase == Active {
		l.loss = cause
	}
	l.phase = next
}

func (l *Lease) isRenewable() bool { return l.phase.isScheduled() && l.request != draining }

// extend takes the validity if it is the longer one, and reports whether it is.
func (l *Lease) extend(now clock.Instant, validity deadline) bool {
	if validity.left(now) <= l.validity.left(now) {
		return false
	}
	l.validity = validity
	l.failure = nil
	return true
}

func (l *Lease) planRenewal(now clock.Instant) {
	l.nextTry = deadline{now, max(l.untilRenewal(now), l.minInterval())}
}

// untilRenewal leaves two thirds of the TTL for retries and a failover.
func (l *Lease) untilRenewal(now clock.Instant) time.Duration {
	return l.validity.left(now) - l.terms.TTL*2/3
}

// minInterval keeps answers with little validity from causing a stream of renewals.
func (l *Lease) minInterval() time.Duration { return l.terms.TTL / 10 }

func (l *Lease) untilAtLeast(now clock.Instant) time.Duration {
	return l.terms.AtLeast - now.Since(l.began)
}

func (l *Lease) untilMaxHold(now clock.Instant) time.Duration {
	if l.terms.MaxHold == 0 || !l.phase.isWorking() {
		return api.Forever
	}
	return l.terms.MaxHold - now.Since(l.began)
}
