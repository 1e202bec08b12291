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
	// With it, a lease is valid for exactly its TTL.
	validFor = ttl + margin
)

// at moves only the boot clock, as a suspend does.
func at(age time.Duration) clock.Instant { return clock.Instant{Boot: age} }

func granted(terms Terms) Lease {
	terms.TTL = ttl
	return New(at(0), at(0), validFor, terms)
}

func expectNext(t *testing.T, lease *Lease, age time.Duration, verb api.Verb, in time.Duration) {
	t.Helper()
	lease.Advance(at(age))
	step, _ := lease.Next(at(age))
	expect.Equal(t, step.Verb, verb)
	expect.Equal(t, step.In, in)
}

func expectNoRequest(t *testing.T, lease *Lease, age time.Duration) {
	t.Helper()
	expectNext(t, lease, age, "", 0)
}

func TestAGrantAtAnyPointOfAWaitIsRepeatedOrUsable(t *testing.T) {
	for _, ttl := range []time.Duration{second / 2, 1600 * time.Millisecond, 10 * second} {
		for wait := time.Duration(0); wait <= 25*second; wait += 10 * time.Millisecond {
			validFor := (wait+ttl)*9/10 - 20*time.Millisecond
			lease := New(at(wait), at(0), validFor, Terms{TTL: ttl})
			expect.Equal(t, lease.IsShortAfterWait(), lease.Remaining(at(wait)) < ttl/5*3)
		}
		overASlowNetwork := New(at(ttl/2), at(0), ttl*4/5, Terms{TTL: ttl})
		expect.Equal(t, overASlowNetwork.IsShortAfterWait(), false)
	}
}

func TestValidityCountsFromTheSending(t *testing.T) {
	lease := New(at(2*second), at(0), validFor, Terms{TTL: ttl})
	expect.Equal(t, lease.Remaining(at(2*second)), 7*second)
	lease.Renewed(at(4*second), at(3*second), validFor)
	expect.Equal(t, lease.Remaining(at(4*second)), 8*second)

	late := New(at(ttl), at(0), validFor, Terms{TTL: ttl})
	expect.Equal(t, late.Phase(), Abandoned)
}

func TestOneRenewalIsSentAfterAThirdOfTheTTL(t *testing.T) {
	lease := granted(Terms{})
	expectNext(t, &lease, 0, api.Renew, 3*second)
	lease.Sending()
	expectNoRequest(t, &lease, 3*second)
	lease.Renewed(at(4*second), at(3*second), validFor)
	expectNext(t, &lease, 4*second, api.Renew, 2*second)
}

func TestAShortRenewalNeitherShortensNorFloods(t *testing.T) {
	lease := granted(Terms{})
	lease.Renewed(at(3*second), at(3*second), 0)
	expect.Equal(t, lease.Remaining(at(3*second)), 6*second)
	expectNext(t, &lease, 3*second, api.Renew, ttl/10)
}

func TestALossIsFinalAndKeepsItsCause(t *testing.T) {
	lease := granted(Terms{})
	lease.Failed(at(3*second), io.EOF, 0)
	lease.Advance(at(ttl))
	lease.Renewed(at(ttl), at(8*second), validFor)
	lease.Advance(at(0))
	expect.Equal(t, lease.Remaining(at(0)), 0)
	expect.Is(t, lease.Loss(), ErrExpired)
	expect.Is(t, lease.Loss(), io.EOF)
}

func TestALateAnswerCountsFromItsOwnSendingAndLeavesTheNextAttemptAlone(t *testing.T) {
	lease := granted(Terms{})
	lease.Failed(at(5*second), io.EOF, 0)
	lease.Sending()
	lease.RenewedLate(at(6*second), at(3*second), validFor)
	expect.Equal(t, lease.Remaining(at(6*second)), 6*second)
	expect.NoError(t, lease.Failure())
	expectNoRequest(t, &lease, 6*second)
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
	lease := granted(Terms{})
	lease.Failed(at(7*second), &api.Problem{RetryAfter: 60_000}, 0)
	expectNext(t, &lease, 7*second, api.Renew, second+maxBackoff)
}

func TestOnlyARefusalOfTheGrantItselfEndsIt(t *testing.T) {
	lease := granted(Terms{})
	problem := &api.Problem{Code: "not_found"}
	lease.Failed(at(second), problem, 0)
	expect.Equal(t, lease.Phase(), Active)
	lease.Refused(at(second), problem, 0)
	lease.EndWork(at(second))
	expect.Equal(t, lease.Phase(), Freed)
	expect.Is(t, lease.Loss(), problem)
}

func TestADrainingGrantKeepsItsValidity(t *testing.T) {
	lease := granted(Terms{})
	lease.Refused(at(3*second), &api.Problem{Code: "conflict", Reason: "draining"}, 0)
	expectNoRequest(t, &lease, 4*second)
	expect.Equal(t, lease.Remaining(at(4*second)), 5*second)
}

func TestMaxHoldReleasesAfterAGraceButNotBeforeAtLeast(t *testing.T) {
	lease := granted(Terms{MaxHold: 2 * second})
	expect.Equal(t, lease.Remaining(at(0)), 2*second)
	expectNext(t, &lease, 2*second, api.Release, stopGrace)
	expect.Is(t, lease.Loss(), ErrMaxHold)

	stalled := granted(Terms{MaxHold: 2 * second})
	expectNext(t, &stalled, 4*second, api.Release, stopGrace)
	expectNext(t, &stalled, 5*second, api.Release, 0)

	lease = granted(Terms{MaxHold: 2 * second, AtLeast: 7 * second})
	expectNext(t, &lease, 2*second, api.Release, 5*second)
}

func TestAKeptGrantIsRenewedUntilItsValidityCoversAtLeast(t *testing.T) {
	lease := granted(Terms{AtLeast: 11 * second})
	lease.EndWork(at(second))
	expectNext(t, &lease, second, api.Renew, 2*second)
	lease.Renewed(at(3*second), at(3*second), validFor)
	expectNext(t, &lease, 3*second, api.Release, 8*second)
	lease.ShutDown(at(3 * second))
	expect.Equal(t, lease.Phase(), Left)
	expect.NoError(t, lease.Loss())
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
	lost.Sending()
	lost.Advance(at(ttl))
	lost.Renewed(at(ttl), at(8*second), validFor)
	lost.EndWork(at(ttl))
	expectNext(t, &lost, ttl, api.Release, 11*second)
}

func TestAShutdownRenewsUntilTheWorkEnds(t *testing.T) {
	lease := granted(Terms{})
	lease.ShutDown(at(second))
	expect.Is(t, lease.Loss(), ErrShutdown)
	expectNext(t, &lease, second, api.Renew, 2*second)
	lease.Abandon()
	expectNoRequest(t, &lease, 3*second)
	lease.EndWork(at(4 * second))
	expect.Equal(t, lease.Phase(), Releasing)
}
