// Package renewal decides when a grant is renewed, lost and released. docs/client-design.md has the
// rules and their reasons.
//
// A [Renewal] is the state machine behind a guard. Its state follows the service's answers, and its
// [Phase] follows the holder's work. It reads no clock and sends nothing: the guard gives it the
// time, and the keeper asks it for the next request.
//
// A guard never claims a lock for longer than the service keeps it. A validity counts from when its
// request was sent, on the clock that has run furthest, and no event revives a lock that was lost.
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
	// These are shares of the TTL. Two thirds leave time for retries and a failover.
	renewAtShare    = 2.0 / 3
	beginWithShare  = 3.0 / 5
	earlyShare      = 1.0 / 10
	aloneBelowShare = 1.0 / 2
	// A short TTL needs a short backoff, to leave room for a dozen attempts.
	backoffShare = 1.0 / 20
	// With a longer backoff, no retry would follow soon after an election.
	backoffMax = 300 * time.Millisecond
)

// Share returns that share of a TTL.
func Share(ttl time.Duration, share float64) time.Duration {
	return time.Duration(share * float64(ttl))
}

// The causes of a loss, besides an [*api.Problem].
var (
	ErrExpired = errors.New("no renewal was confirmed in time")
	// ErrClockJumped keeps the author of a test that moves the clock from looking for a stall.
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
	// An operator is freeing the lock. It keeps its validity, and cannot be renewed. This state and
	// those below never lead back to those above.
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
	// PastMaxHold means that the work has passed its longest hold, and the grant is released soon.
	PastMaxHold
	// Kept means that the work has ended, and the grant is released when AtLeast is over.
	Kept
	// Releasing means that the holder is sending the release.
	Releasing
	// Left means that a shutdown has left the grant to its TTL on purpose, to honour AtLeast.
	Left
)

// IsOver reports whether the keeper has stopped looking after the grant.
func (p Phase) IsOver() bool { return p == Over || p == Left }

// isPlanned reports whether the keeper may send requests in this phase.
func (p Phase) isPlanned() bool { return !p.IsOver() && p != Releasing }

// isWorking reports whether the grant is renewed for its work. Only then is the end of the validity
// a loss. In the other phases a release is still due, because a failover may prolong the grant.
func (p Phase) isWorking() bool { return p == Active || p == Stopping }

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

// Renewal is the state of one grant. Call [Renewal.Advance] with the time before any other method.
type Renewal struct {
	terms    Terms
	began    clock.Instant
	state    state
	phase    Phase
	validity deadline
	nextTry  deadline
	grace    deadline
	// slack is how much earlier than nextTry a confirmed lock may be renewed.
	slack time.Duration
	// isReleaseSent is set while a release of the keeper is under way.
	isReleaseSent bool
	isShutDown    bool
	failure       error
	loss          error
}

// New returns the renewal of a grant that was asked for at sentAt, and has arrived now.
func New(now, sentAt clock.Instant, validFor time.Duration, terms Terms) Renewal {
	r := Renewal{terms: terms, began: now, phase: Active, slack: Share(terms.TTL, earlyShare)}
	r.validity = deadline{sentAt, validFor - margin}
	r.nextTry = deadline{now, r.untilRenewal(now)}
	r.Advance(now)
	return r
}

// IsShortAfterWait reports whether a long wait has left a new grant too little validity.
//
// The service's margin for clock drift grows with the wait. A repeat of the acquire does not wait,
// so it brings the whole validity. If the request took less than a TTL, the cause is a slow
// network, and a repeat would gain nothing.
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

// UntilChange is how long it takes until time alone changes the phase.
func (r *Renewal) UntilChange(now clock.Instant) time.Duration {
	if !r.phase.isWorking() {
		return api.Forever
	}
	return min(r.Validity(now), r.untilMaxHold(now))
}

// Advance applies the passing of time.
func (r *Renewal) Advance(now clock.Instant) {
	if r.untilMaxHold(now) <= 0 {
		// The grace counts from now, since a stall may have used up the time before the work was told.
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
		// Without the margin, the moment between two readings could pass for a jump.
		r.lose(Over, ErrClockJumped)
	case r.failure != nil:
		r.lose(Over, fmt.Errorf("%w (%w)", ErrExpired, r.failure))
	default:
		r.lose(Over, ErrExpired)
	}
}

// Step is a request that a grant will need.
type Step struct {
	Verb api.Verb
	// In is the time until it is due.
	In time.Duration
	// Slack is how much earlier it may be sent, to share a batch with others.
	Slack time.Duration
}

// Next returns the next request, if there is one to plan.
func (r *Renewal) Next(now clock.Instant) (Step, bool) {
	if !r.phase.isPlanned() || r.state == sending || r.isReleaseSent {
		return Step{}, false
	}
	if r.isRenewable() && (r.phase.isWorking() || r.Validity(now) <= r.untilAtLeast(now)) {
		renew := Step{Verb: api.Renew, In: r.nextTry.left(now)}
		if r.state == confirmed {
			renew.Slack = r.slack
		}
		return renew, true
	}
	if r.phase.isWorking() {
		return Step{}, false
	}
	release := Step{Verb: api.Release, In: r.untilAtLeast(now)}
	if r.phase == PastMaxHold {
		release.In = max(release.In, r.grace.left(now))
	}
	return release, true
}

// GoesAlone reports whether the next renewal should avoid a batch. A gateway may fail every batch
// in a way that looks like an outage, and the lock would then be lost although its route works.
func (r *Renewal) GoesAlone(now clock.Instant) bool {
	_, wasAnswered := api.AsProblem(r.failure)
	return r.state == backoff && !wasAnswered && r.Validity(now) < Share(r.terms.TTL, aloneBelowShare)
}

// Send notes that the next request is on its way.
func (r *Renewal) Send(verb api.Verb) {
	if verb == api.Release {
		r.isReleaseSent = true
	} else {
		r.state = sending
	}
}

// Resend makes the request of a refused batch due again at once. The refusal is no failure.
func (r *Renewal) Resend(now clock.Instant) {
	r.isReleaseSent = false
	r.nextTry = deadline{from: now}
	if r.failure == nil {
		r.enter(confirmed)
	} else {
		r.enter(backoff)
	}
}

// Renewed applies a renewal. It neither revives a lock nor shortens its validity.
func (r *Renewal) Renewed(now, sentAt clock.Instant, validFor time.Duration) {
	r.enter(confirmed)
	if r.isRenewable() {
		r.extend(now, deadline{sentAt, validFor - margin})
		r.confirm(now)
	}
}

// RenewedLate applies a renewal whose time-out was applied as its failure. Another request may be
// on its way.
func (r *Renewal) RenewedLate(now, sentAt clock.Instant, validFor time.Duration) {
	if r.isRenewable() && r.extend(now, deadline{sentAt, validFor - margin}) {
		r.confirm(now)
	}
}

// CanGainFrom reports whether the answer to a renewal can still lengthen the validity.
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

// WaiveAtLeast lets the grant be released as soon as its work ends.
func (r *Renewal) WaiveAtLeast() { r.terms.AtLeast = 0 }

// EndWork notes that the work has ended. If the phase is then Releasing, the caller must send the
// release. That includes an expired grant, which a failover may have prolonged.
func (r *Renewal) EndWork(now clock.Instant) {
	switch {
	case r.state == ended:
	case r.untilAtLeast(now) <= 0:
		r.phase = Releasing
	case r.isShutDown:
		r.phase = Left
	default:
		r.phase = Kept
	}
}

// Released notes that the service has confirmed the release.
func (r *Renewal) Released() { r.state, r.phase = ended, Over }

// ShutDown tells the work that its lock is lost, but keeps the grant until the work has ended.
func (r *Renewal) ShutDown(now clock.Instant) {
	r.isShutDown = true
	switch {
	case r.phase == Active:
		r.lose(Stopping, ErrShutdown)
	case r.phase == Kept && r.untilAtLeast(now) > 0:
		r.phase = Left
	}
}

// Abandon gives up on a grant whose release has failed, or whose work has outlasted a shutdown.
func (r *Renewal) Abandon() {
	if !r.phase.IsOver() {
		r.lose(Over, ErrShutdown)
	}
}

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

func (r *Renewal) isRenewable() bool { return r.phase.isPlanned() && r.state < draining }

// extend takes the validity if it is the longer one, and reports whether it is.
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

func (r *Renewal) untilAtLeast(now clock.Instant) time.Duration {
	return r.terms.AtLeast - now.Since(r.began)
}

func (r *Renewal) untilMaxHold(now clock.Instant) time.Duration {
	if r.terms.MaxHold == 0 || !r.phase.isWorking() {
		return api.Forever
	}
	return r.terms.MaxHold - now.Since(r.began)
}
