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

func expectRenewal(t *testing.T, r *Renewal, age, in time.Duration) {
	t.Helper()
	r.Advance(at(age))
	step, ok := r.Next(at(age))
	expect.Equal(t, ok, true)
	expect.Equal(t, step.In, in)
}

func expectNoRequest(t *testing.T, r *Renewal, age time.Duration) {
	t.Helper()
	r.Advance(at(age))
	_, ok := r.Next(at(age))
	expect.Equal(t, ok, false)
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
	expectRenewal(t, &r, 0, 3*second)
	r.Send()
	expectNoRequest(t, &r, 3*second)
	r.Renewed(at(4*second), at(3*second), validFor)
	expectRenewal(t, &r, 4*second, 2*second)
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
	expectRenewal(t, &r, 3*second, ttl/10)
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
	r := granted(Terms{})
	r.Send()
	r.Resend(at(second))
	expectRenewal(t, &r, second, 0)
	expect.NoError(t, r.Failure())
}

func TestALateAnswerCountsFromItsOwnSendingAndLeavesTheNextAttemptAlone(t *testing.T) {
	r := granted(Terms{})
	r.Failed(at(5*second), io.EOF, 0)
	r.Send()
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
	expectRenewal(t, &r, 7*second, second+backoffMax/2)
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

func TestTheGraceAfterMaxHoldCountsFromWhenTheWorkIsTold(t *testing.T) {
	for _, told := range []time.Duration{2 * second, 4 * second, 2 * ttl} {
		r := granted(Terms{MaxHold: 2 * second})
		expect.Equal(t, r.Remaining(at(0)), 2*second)
		expectNoRequest(t, &r, told)
		expect.Is(t, r.Loss(), ErrMaxHold)
		expect.Equal(t, r.UntilChange(at(told)), stopGrace)
		expectNoRequest(t, &r, told+stopGrace)
		expect.Equal(t, r.UntilChange(at(told+stopGrace)), 0)
	}
}

func TestAShutdownRenewsUntilTheWorkEnds(t *testing.T) {
	r := granted(Terms{})
	r.ShutDown(at(second))
	expect.Is(t, r.Loss(), ErrShutdown)
	expectRenewal(t, &r, second, 2*second)
	r.Abandon()
	expectNoRequest(t, &r, 3*second)
	r.EndWork(at(4 * second))
	expect.Equal(t, r.Phase(), Releasing)
}
