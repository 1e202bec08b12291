package transport_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/transport"
)

func TestQueuedCallsShareARequestAndGetTheirOwnAnswers(t *testing.T) {
	r := start(t)
	batch, acquire, release := r.pair(ctx)
	expect.Equal(t, strings.HasPrefix(batch.body, `{"independent":true,`), true)
	expect.Equal(t, batch.header.Get("Leasehold-Timeout-Ms"), "5000")
	expect.Equal(t, batch.Operations[0].Timeout, 5000)
	expect.Equal(t, batch.Operations[1].Timeout, 25250)
	expect.Equal(t, batch.Operations[1].Wait, 25000)
	expect.Equal(t, batch.Operations[1].KeepPlace, true)
	batch.results(released, refused(403, "policy_denied"))
	r.ends(release, nil)
	r.ends(acquire, leasehold.ErrDenied)
	r.close()
}

func TestTheCallersOfABatchShareTheirNextRequest(t *testing.T) {
	// With more threads, the flush can run beside the last caller, and leave without its call.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	nothing := func(context.Context, *leasehold.Guard) error { return nil }
	// The scheduler may still preempt that caller, so one success is enough.
	expect.Eventually(t, func() bool {
		r := start(t)
		unblock := r.block()
		for i, lock := range []string{"a", "b", "c"} {
			r.queued(i+1, inBackground(func() error { return r.client.Do(ctx, lock, once, nothing) }))
		}
		unblock()
		r.next("[acquire a, acquire b, acquire c]").results(granted("a"), granted("b"), granted("c"))
		next := expect.Receive(t, r.requests)
		if len(next.Operations) < 3 {
			return false
		}
		next.results(released, released, released)
		r.close()
		return true
	})
}

func TestAStuckRequestHoldsCallsBackOnlyForTheLinger(t *testing.T) {
	r := start(t)
	r.transport.SetLinger(200 * time.Millisecond)
	r.block()
	r.acquire(ctx, "a", patient)
	r.next("acquire a")
}

func TestACallWithRoomWaitsForNoOtherGoroutine(t *testing.T) {
	expect.Equal(t, start(t).transport.LeavesAtOnce(), true)
}

func TestAStalledGoroutineHoldsCallsBackOnlyForTheLinger(t *testing.T) {
	for name, stall := range map[string]func(*transport.Transport){
		"caller": (*transport.Transport).StallCaller,
		"flush":  (*transport.Transport).StallFlush,
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			unblock := r.block()
			r.queued(1, r.release("a"))
			r.transport.SetLinger(50 * time.Millisecond)
			stall(r.transport)
			unblock()
			r.next("release a")
		})
	}
}

func TestAFullQueueDoesNotWaitForAStalledCaller(t *testing.T) {
	r := start(t)
	r.transport.StallCaller()
	queueReleases(r, 127)
	r.release("last")
	expect.Equal(t, len(expect.Receive(t, r.requests).Operations), 64)
}

// queueReleases fills the queue of a blocked client.
func queueReleases(r *rig, count int) {
	r.Helper()
	for i := range count {
		r.release(fmt.Sprint("queued", i))
	}
	r.queued(count, nil)
}

func TestANewClientSplitsItsFirstBurstEvenly(t *testing.T) {
	for calls, sizes := range map[int][2]int{6: {4, 2}, 40: {20, 20}} {
		r := newRig(t)
		unblock := r.block()
		queueReleases(r, calls)
		unblock()
		first := len(expect.Receive(t, r.requests).Operations)
		second := len(expect.Receive(t, r.requests).Operations)
		expect.Equal(t, [2]int{max(first, second), min(first, second)}, sizes)
	}
}

func TestAFullQueueLeavesWithoutRoomAndABatchIsBounded(t *testing.T) {
	r := start(t)
	r.block()
	queued := 0
	// Each batch takes half of the queue and the open batches together.
	for round, size := range []int{64, 96, 128, 128} {
		for i := queued; i < 128; i++ {
			r.release(fmt.Sprint(round, "/", i))
		}
		expect.Equal(t, len(expect.Receive(t, r.requests).Operations), size)
		queued = 128 - size
	}
}

func TestOnlyReleasesLeaveWhileTooManyBatchesAreOpen(t *testing.T) {
	r := start(t)
	unblock := r.block()
	r.transport.AssumeOpenBatches(transport.ConnectionsMax - 1)
	for i, lock := range []string{"a", "b", "c", "d", "e", "f"} {
		r.queued(i+1, r.acquire(ctx, lock, once))
	}
	unblock()
	batch := r.next("[acquire a, acquire b, acquire c, acquire d]")
	release := r.release("g")
	r.succeed("release g")
	r.ends(release, nil)
	expect.Equal(t, r.transport.Queued(), 2)
	batch.results(granted("a"), granted("b"), granted("c"), granted("d"))
	r.next("[acquire e, acquire f]")
}

func TestACallWithoutCompanyHoldsNobodyBack(t *testing.T) {
	r := start(t)
	r.transport.EndCompany()
	r.occupy()
	r.block()
	r.queued(1, r.release("a"))
}

func TestOnlyThePlainCaseQueues(t *testing.T) {
	r := start(t)
	taken := make(chan *leasehold.Guard, 1)
	go func() {
		guard, _ := r.client.Acquire(ctx, "outer", once)
		taken <- guard
	}()
	r.succeed("acquire outer")
	outer := expect.Receive(t, taken)
	r.block()
	r.acquire(ctx, "permits", leasehold.Options{Permits: leasehold.Permits(2)})
	r.acquire(ctx, "nested", leasehold.Options{Holding: []*leasehold.Guard{outer}})
	metadata := map[string]string{"note": strings.Repeat("x", 1600)}
	r.acquire(ctx, "large", leasehold.Options{Metadata: metadata})
	r.acquire(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{}), "traced", once)
	go func() { _, _ = r.client.Release(ctx, "foreign", 7) }()
	r.expect("acquire permits", "acquire nested", "acquire large", "acquire traced", "release foreign")
}

func TestRetriesAndLaterRequestsOfACallGoAlone(t *testing.T) {
	for code, status := range map[string]int{"no_leader": 503, "grant_ended": 410} {
		t.Run(code, func(t *testing.T) {
			r := start(t)
			batch, acquire, _ := r.pair(ctx)
			r.occupy()
			// It takes the room that the batch leaves.
			r.queued(1, r.acquire(ctx, "c", patient))
			batch.results(released, refused(status, code))
			r.expect("acquire a", "acquire c")[0].succeed()
			r.ends(acquire, nil)
		})
	}
}

func TestAValidityCountsFromWhenTheBatchWasSent(t *testing.T) {
	r := start(t)
	unblock := r.block()
	request := api.Acquire{Resource: "a", ClientID: "me", Mode: api.Exclusive, MayBeBatched: true}
	var delivery api.Delivery
	acquire := r.queued(1, inBackground(func() (err error) {
		part := func() api.Acquire { return request }
		_, delivery, err = r.transport.Acquire(ctx, part, time.Now().Add(time.Hour))
		return err
	}))
	r.queued(2, r.release("b"))
	before := clock.Now()
	unblock()
	batch := r.next("[release b, acquire a]")
	arrived := clock.Now()
	batch.results(released, granted("a"))
	r.ends(acquire, nil)
	expect.Equal(t, delivery.SentAt.Since(before) >= 0 && arrived.Since(delivery.SentAt) >= 0, true)
}

func TestACallThatContinuesAloneIsNotInDoubt(t *testing.T) {
	r := start(t)
	batch, acquire, _ := r.pair(ctx)
	batch.results(released, continueAlone)
	alone := r.next("acquire a")
	expect.Equal(t, alone.RequestID, batch.Operations[1].RequestID)
	alone.answer(403, problem("forbidden"))
	r.ends(acquire, leasehold.ErrDenied)
	r.close()
}

func TestCallsForALockThatWasFoundHeldGoAloneForAWhile(t *testing.T) {
	for name, result := range map[string]string{
		"307":          `{"status":307,"held":true}`,
		"held":         refused(409, "held"),
		"wait_timeout": strings.Replace(refused(409, "wait_timeout"), `"}`, `","policy":"p"}`, 1),
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			batch, acquire, release := r.pair(ctx)
			batch.results(released, result)
			if name == "307" {
				r.succeed("acquire a")
			}
			_ = expect.Receive(t, acquire)
			if name == "wait_timeout" {
				r.succeed("withdraw a")
			}
			r.ends(release, nil)
			r.transport.Age(-time.Hour)
			r.block()
			handOver := r.release("a")
			r.succeed("release a")
			r.ends(handOver, nil)
			r.transport.Age(time.Hour + time.Second)
			r.queued(1, r.release("a"))
		})
	}
}

func TestAHandOverToAWaiterOfThisClientGoesAlone(t *testing.T) {
	r := start(t)
	r.acquire(ctx, "a", patient)
	r.next("acquire a")
	r.occupy()
	r.release("a")
	r.next("release a")
}

func TestASecondCallForALockSendsTheFirstAloneAndDoesNotOvertakeARelease(t *testing.T) {
	r := start(t)
	r.block()
	r.queued(1, r.release("a"))
	r.queued(2, r.release("b"))
	r.acquire(ctx, "a", once)
	release := r.next("release a")
	// Whole calls pass in which the try could have arrived.
	for range 10 {
		other := r.acquire(ctx, "c", leasehold.Options{Permits: leasehold.Permits(2)})
		r.next("acquire c").answer(403, problem("forbidden"))
		r.ends(other, leasehold.ErrDenied)
	}
	release.succeed()
	r.next("acquire a")
}

func TestAfterAFailedBatchItsCallsGoOnAloneAndCombiningGoesOn(t *testing.T) {
	for name, fail := range map[string]func(*request){
		"no leader":   func(q *request) { q.answer(503, problem("no_leader")) },
		"gateway 502": func(q *request) { q.answer(502, "") },
		"gateway 429": func(q *request) { q.answer(429, "") },
		"408":         func(q *request) { q.answer(408, problem("request_timeout")) },
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			batch, acquire, release := r.pair(ctx)
			fail(batch)
			alone := r.expect("acquire a", "release b")
			expect.Equal(t, alone[0].RequestID, batch.Operations[1].RequestID)
			alone[0].succeed()
			alone[1].succeed()
			r.ends(acquire, nil)
			r.ends(release, nil)
			r.pair(ctx)
		})
	}
}

func TestABatchsFinalRefusalEndsItsAcquiresButNotItsReleases(t *testing.T) {
	for code, status := range map[string]int{"shed": 429, "unauthenticated": 401} {
		t.Run(code, func(t *testing.T) {
			r := start(t)
			batch, acquire, release := r.pair(ctx)
			batch.answer(status, problem(code))
			r.succeed("release b")
			r.ends(release, nil)
			expect.Equal(t, expect.As[*leasehold.Error](t, expect.Receive(t, acquire)).Code, code)
			r.close()
		})
	}
}

func TestAnAcquireIsRetriedIfTheCredentialHasChangedSinceItsBatch(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credential")
	expect.NoError(t, os.WriteFile(file, []byte("old"), 0o600))
	r := start(t, func(_ *rig, config *transport.Config) {
		config.Credential, _ = transport.FileCredential(file)
	})
	batch, _, _ := r.pair(ctx)
	expect.NoError(t, os.WriteFile(file, []byte("new"), 0o600))
	batch.answer(401, problem("unauthenticated"))
	for _, alone := range r.expect("acquire a", "release b") {
		expect.Equal(t, alone.header.Get("Authorization"), "Bearer new")
	}
}

func TestAnAcquireThatMayHaveTakenEffectIsWithdrawn(t *testing.T) {
	for name, fail := range map[string]func(*request){
		"gateway 502":   func(q *request) { q.answer(502, "") },
		"no list":       func(q *request) { q.answer(200, "{}") },
		"unknown":       func(q *request) { q.results(continueAlone, refused(503, "outcome_unknown")) },
		"another grant": func(q *request) { q.results(continueAlone, granted("c")) },
		"empty results": func(q *request) { q.results("{}", "{}") },
		"stale": func(q *request) {
			q.answers <- func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			batch, acquire, _ := r.pair(ctx)
			fail(batch)
			alone := r.expect("acquire a", "release b")
			if name == "stale" {
				expect.Equal(t, r.transport.IsFailing(), false)
			}
			alone[0].answer(403, problem("forbidden"))
			r.ends(acquire, leasehold.ErrDenied)
			r.next("withdraw a")
		})
	}
}

func TestARefusalOfBatchesPausesCombiningWithoutAnError(t *testing.T) {
	for status, body := range map[int]string{
		400: problem("invalid_request"), 200: list(released),
		302: "", 401: "", 403: "", 404: "", 405: "", 413: "", 501: "",
	} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			r := start(t)
			batch, acquire, release := r.pair(ctx)
			batch.answer(status, body)
			alone := r.expect("acquire a", "release b")
			expect.Equal(t, r.transport.IsFailing(), false)
			alone[0].succeed()
			alone[1].succeed()
			r.ends(acquire, nil)
			r.ends(release, nil)

			r.transport.Age(5 * time.Minute)
			unblock := r.block()
			r.occupy()()
			unblock()
			r.transport.Age(5 * time.Minute)
			r.pair(ctx)
		})
	}
}

func TestARefusalLetsTheQueuedCallsGoAlone(t *testing.T) {
	r := start(t)
	batch, _, _ := r.pair(ctx)
	r.occupy()
	r.queued(1, r.release("c"))
	r.queued(2, r.release("d"))
	batch.answer(403, "")
	r.expect("acquire a", "release b", "release c", "release d")
}

func TestOnlyARefusalLengthensAPause(t *testing.T) {
	for status, isLong := range map[int]bool{502: false, 403: true} {
		r := newRig(t)
		unblock := r.block()
		queueReleases(r, 8)
		unblock()
		first, second := expect.Receive(t, r.requests), expect.Receive(t, r.requests)
		first.answer(502, "")
		for range first.Operations {
			expect.Receive(t, r.requests)
		}
		// However slow the machine is, the second batch then ends during the pause.
		r.transport.Age(-5 * time.Minute)
		before := r.transport.PausedUntil()
		second.answer(status, "")
		expect.Receive(t, r.requests)
		expect.Equal(t, r.transport.PausedUntil() != before, isLong)
	}
}

// expectPauseAfter ends a batch in that way, checks the pause that follows, and ends it.
func expectPauseAfter(r *rig, end func(*request), pause time.Duration) {
	r.Helper()
	batch, acquire, release := r.pair(ctx)
	before := time.Now()
	end(batch)
	r.succeed("acquire a", "release b")
	r.ends(acquire, nil)
	r.ends(release, nil)
	start := r.transport.PausedUntil().Add(-pause)
	expect.Equal(r, start.Before(before) || start.After(time.Now()), false)
	r.transport.Age(pause)
}

func TestUntilABatchHasSucceededEachFailureDoublesThePause(t *testing.T) {
	for name, fail := range map[string]func(*request){
		"gateway 500": func(q *request) { q.answer(500, "") },
		"overloaded":  func(q *request) { q.answer(503, problem("overloaded")) },
		"reset": func(q *request) {
			q.answers <- func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			for _, seconds := range []time.Duration{5, 10, 20, 40, 80, 160, 320, 600, 600} {
				expectPauseAfter(r, fail, seconds*time.Second)
			}
		})
	}
}

func TestABatchThatGetsResultsEndsThePausesForFailures(t *testing.T) {
	r := newRig(t)
	fail := func(q *request) { q.answer(502, "") }
	expectPauseAfter(r, fail, 5*time.Second)
	for _, end := range []func(*request){
		func(q *request) { q.results(continueAlone, refused(503, "no_leader")) }, fail,
	} {
		before := r.transport.PausedUntil()
		batch, acquire, release := r.pair(ctx)
		end(batch)
		r.succeed("acquire a", "release b")
		r.ends(acquire, nil)
		r.ends(release, nil)
		expect.Equal(t, r.transport.PausedUntil(), before)
	}
}

func TestABatchLeadsTheClientToAnotherServer(t *testing.T) {
	for name, answer := range map[string]func(*request){
		"forwarded": func(q *request) {
			q.answer(200, list(released, continueAlone), "Leasehold-Leader", "elsewhere")
		},
		"failure inside": func(q *request) { q.results(refused(507, "storage_full"), continueAlone) },
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, func(r *rig, config *transport.Config) {
				config.Servers = append(config.Servers, r.serve())
			})
			batch, _, _ := r.pair(ctx)
			answer(batch)
			expect.Equal(t, r.next("acquire a").header.Get("Host") == r.url, false)
		})
	}
}

func TestTheResultOfACallerWhoHasGivenUpBlamesNoServer(t *testing.T) {
	full := refused(507, "storage_full")
	for neighbour, isFailing := range map[string]bool{released: false, full: true} {
		t.Run(fmt.Sprint(isFailing), func(t *testing.T) {
			r := start(t)
			caller, giveUp := context.WithCancel(ctx)
			batch, acquire, release := r.pair(caller)
			giveUp()
			r.succeed("withdraw a")
			r.ends(acquire, context.Canceled)
			batch.results(neighbour, refused(503, "outcome_unknown"))
			_ = expect.Receive(t, release)
			expect.Equal(t, r.transport.IsFailing(), isFailing)
		})
	}
}

func TestACallThatIsCancelledInTheQueueSendsNothing(t *testing.T) {
	r := start(t)
	unblock := r.block()
	caller, cancel := context.WithCancel(ctx)
	acquire := r.queued(1, r.acquire(caller, "a", patient))
	cancel()
	r.ends(acquire, context.Canceled)
	expect.Equal(t, r.transport.Queued()+r.transport.CallsFor("a"), 0)
	unblock()
	r.close()
}

func TestACallThatIsCancelledInABatchIsWithdrawnAtOnceAndAfterTheBatch(t *testing.T) {
	for name, result := range map[string]string{"granted": granted("a"), "307": continueAlone} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			caller, cancel := context.WithCancel(ctx)
			batch, acquire, release := r.pair(caller)
			cancel()
			r.succeed("withdraw a")
			r.ends(acquire, context.Canceled)
			closing := inBackground(func() error { return r.client.Close(ctx) })
			// A whole call passes in which a second withdrawal could have arrived.
			r.release("c")
			r.succeed("release c")

			batch.results(released, result)
			r.ends(release, nil)
			second := r.next("withdraw a")
			expect.Equal(t, second.RequestID, batch.Operations[1].RequestID)
			expect.Equal(t, len(closing), 0)
			second.succeed()
			r.ends(closing, nil)
			r.close()
		})
	}
}

func TestACallKeepsItsOwnDeadline(t *testing.T) {
	r := start(t)
	unblock := r.block()
	r.queued(1, r.release("b"))
	var delivery api.Delivery
	acquire := r.queued(2, inBackground(func() (err error) {
		part := func() api.Acquire { return api.Acquire{Resource: "a", MayBeBatched: true} }
		_, delivery, err = r.transport.Acquire(ctx, part, time.Now().Add(time.Second))
		return err
	}))
	unblock()
	batch := r.next("[release b, acquire a]")
	expect.Equal(t, batch.header.Get("Leasehold-Timeout-Ms"), "5000")
	_ = expect.As[*api.NoAnswerError](t, expect.Receive(t, acquire))
	expect.Equal(t, delivery.InDoubt && delivery.BatchEnded != nil, true)
	expect.Equal(t, len(r.requests), 0)
	batch.results(released, granted("a"))
	expect.Receive(t, delivery.BatchEnded)
}

func TestAReleaseKeepsItsOutcomeInABatchOrGoesAloneWithItsHeader(t *testing.T) {
	r := start(t)
	release := func(report api.Report) call {
		return inBackground(func() error {
			return r.transport.Release(t.Context(), report, time.Now().Add(time.Hour))
		})
	}
	unblock := r.block()
	r.queued(1, r.release("a"))
	r.queued(2, release(api.Report{Resource: "job", Outcome: api.Failed}))
	release(api.Report{Resource: "plain", HasFailureHeader: true})
	expect.Equal(t, r.next("release plain").header.Get("Work-Outcome"), "failed")
	unblock()
	expect.Contains(t, r.next("[release a, release job]").body, `"outcome":"failed"`)
}
