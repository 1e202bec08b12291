package renewal

import (
	"io"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

const (
	second = time.Second
	ttl    = 9 * second
	// With it, a lock is valid for exactly its TTL.
	validFor = ttl + margin
)

// at moves only the boot clock, as a suspend does.
func at(age time.Duration) clock.Instant { return clock.Instant{Boot: age} }

func granted(terms Terms) Renewal {
	terms.TTL = ttl
	return New(at(0), at(0), validFor, terms)
}

func expectNext(t *testing.T, r *Renewal, age time.Duration, verb api.Verb, in time.Duration) {
	t.Helper()
	r.Advance(at(age))
	step, _ := r.Next(at(age))
	expect.Equal(t, step.Verb, verb)
	expect.Equal(t, step.In, in)
}

func expectNoRequest(t *testing.T, r *Renewal, age time.Duration) {
	t.Helper()
	expectNext(t, r, age, "", 0)
}

func TestAGrantAtAnyPointOfAWaitIsRepeatedOrUsable(t *testing.T) {
	for _, ttl := range []time.Duration{second / 2, 1600 * time.Millisecond, 10 * second} {
		for wait := time.Duration(0); wait <= 25*second; wait += 10 * time.Millisecond {
			validFor := (wait+ttl)*9/10 - 20*time.Millisecond
			r := New(at(wait), at(0), validFor, Terms{TTL: ttl})
			expect.Equal(t, r.IsShortAfterWait(), r.Remaining(at(wait)) < ttl/5*3)
		}
		overASlowNetwork := New(at(ttl/2), at(0), ttl*4/5, Terms{TTL: ttl})
		expect.Equal(t, overASlowNetwork.IsShortAfterWait(), false)
	}
}

func TestValidityCountsFromTheSending(t *testing.T) {
	r := New(at(2*second), at(0), validFor, Terms{TTL: ttl})
	expect.Equal(t, r.Remaining(at(2*second)), 7*second)
	r.Renewed(at(4*second), at(3*second), validFor)
	expect.Equal(t, r.Remaining(at(4*second)), 8*second)

	late := New(at(ttl), at(0), validFor, Terms{TTL: ttl})
	expect.Equal(t, late.IsAbandoned(), true)
}

func TestOneRenewalIsSentAfterAThirdOfTheTTL(t *testing.T) {
	r := granted(Terms{})
	expectNext(t, &r, 0, api.Renew, 3*second)
	r.Send(api.Renew)
	expectNoRequest(t, &r, 3*second)
	r.Renewed(at(4*second), at(3*second), validFor)
	expectNext(t, &r, 4*second, api.Renew, 2*second)
}

func TestARenewalThatHasGainedLittleDoesNotJoinTheNextRequest(t *testing.T) {
	r := granted(Terms{})
	r.Renewed(at(3*second), at(3*second), 7*second)
	step, _ := r.Next(at(3 * second))
	expect.Equal(t, step.In-step.Slack, ttl/10)
}

func TestAShortRenewalNeitherShortensNorFloods(t *testing.T) {
	r := granted(Terms{})
	r.Renewed(at(3*second), at(3*second), 0)
	expect.Equal(t, r.Remaining(at(3*second)), 6*second)
	expectNext(t, &r, 3*second, api.Renew, ttl/10)
}

func TestALossIsFinalAndKeepsItsCause(t *testing.T) {
	r := granted(Terms{})
	r.Failed(at(3*second), io.EOF, 0)
	r.Advance(at(ttl))
	r.Renewed(at(ttl), at(8*second), validFor)
	r.Advance(at(0))
	expect.Equal(t, r.Remaining(at(0)), 0)
	expect.Is(t, r.Loss(), ErrExpired)
	expect.Is(t, r.Loss(), io.EOF)
}

func TestOnlyALossByTheWallClockAloneBlamesTheClock(t *testing.T) {
	for now, cause := range map[clock.Instant]error{
		{Wall: time.Hour}:                              ErrClockJumped,
		{Wall: time.Hour, Boot: time.Hour}:             ErrExpired,
		{Wall: ttl, Monotonic: ttl - time.Microsecond}: ErrExpired,
	} {
		r := granted(Terms{})
		r.Advance(now)
		expect.Equal(t, r.Loss(), cause)
	}
}

func TestARenewalGoesAloneOnlyAfterNoAnswerAndWithLessThanHalfLeft(t *testing.T) {
	r := granted(Terms{})
	expect.Equal(t, r.GoesAlone(at(5*second)), false)
	r.Failed(at(3*second), io.EOF, 0)
	expect.Equal(t, r.GoesAlone(at(4*second)), false)
	expect.Equal(t, r.GoesAlone(at(5*second)), true)
	r.Failed(at(5*second), &api.Problem{Code: "no_leader"}, 0)
	expect.Equal(t, r.GoesAlone(at(5*second)), false)
}

func TestTheRequestOfARefusedBatchIsDueAgainAtOnce(t *testing.T) {
	r := granted(Terms{AtLeast: 2 * second})
	r.Send(api.Renew)
	r.Resend(at(second))
	expectNext(t, &r, second, api.Renew, 0)
	expect.NoError(t, r.Failure())

	r.EndWork(at(second))
	r.Send(api.Release)
	expectNoRequest(t, &r, 2*second)
	r.Resend(at(2 * second))
	expectNext(t, &r, 2*second, api.Release, 0)
}

func TestALateAnswerCountsFromItsOwnSendingAndLeavesTheNextAttemptAlone(t *testing.T) {
	r := granted(Terms{})
	r.Failed(at(5*second), io.EOF, 0)
	r.Send(api.Renew)
	r.RenewedLate(at(6*second), at(3*second), validFor)
	expect.Equal(t, r.Remaining(at(6*second)), 6*second)
	expect.NoError(t, r.Failure())
	expectNoRequest(t, &r, 6*second)
}

func TestALateAnswerUndoesNothingNewer(t *testing.T) {
	renewed := granted(Terms{})
	renewed.Renewed(at(5*second), at(5*second), validFor)
	renewed.RenewedLate(at(6*second), at(3*second), validFor)
	expect.Equal(t, renewed.Remaining(at(6*second)), 8*second)

	drained := granted(Terms{})
	drain := &api.Problem{Reason: "draining"}
	drained.Refused(at(5*second), drain, 0)
	drained.RenewedLate(at(6*second), at(3*second), validFor)
	expect.Is(t, drained.Failure(), drain)

	lost := granted(Terms{})
	lost.Advance(at(ttl))
	lost.RenewedLate(at(ttl), at(3*second), validFor)
	expect.Equal(t, lost.Validity(at(ttl)), 0)
}

func TestRetryAfterLeavesTimeForAnotherAttempt(t *testing.T) {
	r := granted(Terms{})
	r.Failed(at(7*second), &api.Problem{RetryAfter: 60_000}, 0)
	expectNext(t, &r, 7*second, api.Renew, second+backoffMax/2)
}

func TestOnlyARefusalOfTheGrantItselfEndsIt(t *testing.T) {
	r := granted(Terms{})
	problem := &api.Problem{Code: "not_found"}
	r.Failed(at(second), problem, 0)
	expect.Equal(t, r.Phase(), Active)
	r.Refused(at(second), problem, 0)
	r.EndWork(at(second))
	expect.Equal(t, r.state, ended)
	expect.Is(t, r.Loss(), problem)
}

func TestADrainingGrantKeepsItsValidity(t *testing.T) {
	r := granted(Terms{})
	r.Refused(at(3*second), &api.Problem{Code: "conflict", Reason: "draining"}, 0)
	expectNoRequest(t, &r, 4*second)
	expect.Equal(t, r.Remaining(at(4*second)), 5*second)
}

func TestMaxHoldReleasesAfterAGraceButNotBeforeAtLeast(t *testing.T) {
	r := granted(Terms{MaxHold: 2 * second})
	expect.Equal(t, r.Remaining(at(0)), 2*second)
	expectNext(t, &r, 2*second, api.Release, stopGrace)
	expect.Is(t, r.Loss(), ErrMaxHold)

	stalled := granted(Terms{MaxHold: 2 * second})
	expectNext(t, &stalled, 4*second, api.Release, stopGrace)
	expectNext(t, &stalled, 5*second, api.Release, 0)

	r = granted(Terms{MaxHold: 2 * second, AtLeast: 7 * second})
	expectNext(t, &r, 2*second, api.Release, 5*second)
}

func TestAKeptGrantIsRenewedUntilItsValidityCoversAtLeast(t *testing.T) {
	r := granted(Terms{AtLeast: 11 * second})
	r.EndWork(at(second))
	expectNext(t, &r, second, api.Renew, 2*second)
	r.Renewed(at(3*second), at(3*second), validFor)
	expectNext(t, &r, 3*second, api.Release, 8*second)
	r.ShutDown(at(3 * second))
	expect.Equal(t, r.Phase(), Left)
	expect.NoError(t, r.Loss())
}

func TestAGrantIsReleasedAtTheEndOfAtLeastWhateverItsValidity(t *testing.T) {
	terms := Terms{AtLeast: 20 * second}
	kept := granted(terms)
	kept.EndWork(at(second))
	expectNext(t, &kept, ttl, api.Release, 11*second)
	expect.Equal(t, kept.UntilChange(at(ttl)), api.Forever)

	drained := granted(terms)
	drained.Refused(at(3*second), &api.Problem{Code: "conflict", Reason: "draining"}, 0)
	drained.EndWork(at(4 * second))
	expectNext(t, &drained, 4*second, api.Release, 16*second)

	lost := granted(terms)
	lost.Send(api.Renew)
	lost.Advance(at(ttl))
	lost.Renewed(at(ttl), at(8*second), validFor)
	lost.EndWork(at(ttl))
	expectNext(t, &lost, ttl, api.Release, 11*second)
}

func TestAShutdownRenewsUntilTheWorkEnds(t *testing.T) {
	r := granted(Terms{})
	r.ShutDown(at(second))
	expect.Is(t, r.Loss(), ErrShutdown)
	expectNext(t, &r, second, api.Renew, 2*second)
	r.Abandon()
	expectNoRequest(t, &r, 3*second)
	r.EndWork(at(4 * second))
	expect.Equal(t, r.Phase(), Releasing)
}
