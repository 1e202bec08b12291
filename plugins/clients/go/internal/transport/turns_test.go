package transport_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

// startUncombined returns a rig whose client does not combine, and has taken that many turns.
func startUncombined(t *testing.T, taken int) *rig {
	r := newRig(t, func(_ *rig, config *transport.Config) { config.Combines = false })
	r.transport.TakeTurns(taken)
	return r
}

func TestOnlyAcquiresWaitForATurn(t *testing.T) {
	r := startUncombined(t, 63)
	caller, cancel := context.WithCancel(ctx)
	r.acquire(caller, "a", once)
	r.next("acquire a")
	r.acquire(ctx, "b", once)
	release := r.release("c")
	r.succeed("release c")
	r.ends(release, nil)
	cancel()
	r.expect("withdraw a", "acquire b")
}

func TestTheTimeWithoutATurnCountsAgainstTheDeadline(t *testing.T) {
	r := startUncombined(t, 64)
	part := func() api.Acquire { return api.Acquire{Resource: "a"} }
	_, delivery, err := r.transport.Acquire(ctx, part, time.Now())
	_ = expect.As[*api.NoAnswerError](t, err)
	expect.Equal(t, delivery.InDoubt, false)
	r.close()
}

func TestAnAcquireThatHasGoneAloneWithItsWaitNeedsNoFurtherTurn(t *testing.T) {
	r := startUncombined(t, 31)
	r.acquire(ctx, "a", patient)
	first := r.next("acquire a")
	expect.Equal(t, first.Wait, 25000)
	expect.Equal(t, r.transport.FreeTurns(), 32)
	first.answer(410, problem("grant_ended"))
	expect.Equal(t, r.next("acquire a").Wait, 25000)
	expect.Equal(t, r.transport.FreeTurns(), 33)
}

func TestInABurstAnAcquireWaitsOnlyAfterARefusal(t *testing.T) {
	for code, status := range map[string]int{"held": 409, "policy_denied": 403} {
		t.Run(code, func(t *testing.T) {
			r := startUncombined(t, 32)
			acquire := r.acquire(ctx, "a", patient)
			r.next("acquire a").answer(503, problem("no_leader"))
			try := r.next("acquire a")
			expect.Equal(t, fmt.Sprint(try.Wait, try.KeepPlace, r.transport.FreeTurns()), "0 false 31")
			try.answer(status, problem(code))
			wait := r.next("acquire a")
			expect.Equal(t, fmt.Sprint(wait.Wait, wait.KeepPlace, r.transport.FreeTurns()), "25000 true 32")
			expect.Equal(t, wait.RequestID, try.RequestID)
			wait.succeed()
			r.ends(acquire, nil)
		})
	}
}

func TestABusyNodeMakesNoWaiters(t *testing.T) {
	for code, status := range map[string]int{"overloaded": 503, "request_timeout": 408} {
		t.Run(code, func(t *testing.T) {
			r := startUncombined(t, 32)
			r.acquire(ctx, "a", patient)
			r.next("acquire a").answer(status, problem(code))
			expect.Equal(t, r.next("acquire a").Wait, 0)
			expect.Equal(t, r.transport.FreeTurns(), 31)
		})
	}
}

func TestAWaitForALockThatWasFoundHeldTakesNoTurn(t *testing.T) {
	r := startUncombined(t, 63)
	try := r.acquire(ctx, "a", once)
	r.next("acquire a").answer(409, problem("held"))
	r.ends(try, leasehold.ErrNotAcquired)
	r.transport.AgeMarks(-time.Hour)
	r.transport.TakeTurns(1)
	r.acquire(ctx, "a", patient)
	expect.Equal(t, r.next("acquire a").Wait, 25000)
}

func TestAnAcquireThatGetsItsTurnLooksAgainWhetherItsLockIsHeld(t *testing.T) {
	r := startUncombined(t, 63)
	r.acquire(ctx, "a", once)
	try := r.next("acquire a")
	r.acquire(ctx, "a", patient)
	// A whole call passes, in which the second acquire begins to wait for its turn.
	release := r.release("b")
	r.succeed("release b")
	r.ends(release, nil)
	try.answer(409, problem("held"))
	expect.Equal(t, r.next("acquire a").Wait, 25000)
}
