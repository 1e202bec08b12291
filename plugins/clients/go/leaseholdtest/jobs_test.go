package leaseholdtest_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func ExampleFake_job() {
	var fake leaseholdtest.Fake
	locks := fake.Client()
	today := leasehold.Options{Period: "2027-01-08", UntilSuccess: true}
	for _, result := range []error{io.EOF, nil, nil} {
		task := func(context.Context, *leasehold.Guard) error { return result }
		fmt.Println(locks.RunIfFree(context.Background(), "reconcile", 0, today, task))
	}
	// Output:
	// true EOF
	// true <nil>
	// false <nil>
}

func TestALostRunUsesUpItsPeriodButNoOther(t *testing.T) {
	var fake leaseholdtest.Fake
	lose := func(context.Context, *leasehold.Guard) error {
		fake.Lose("a")
		return nil
	}
	runs := func(options leasehold.Options) bool {
		ran, _ := fake.Client().RunIfFree(ctx, "a", 0, options, lose)
		return ran
	}
	expect.Equal(t, runs(leasehold.Options{Period: "1"}), true)
	expect.Equal(t, runs(leasehold.Options{Period: "2"}), true)
	expect.Equal(t, runs(leasehold.Options{Period: "1"}), false)
	expect.Equal(t, runs(leasehold.Options{Period: "1", UntilSuccess: true}), true)
}

func TestTheAtLeastTimeRefusesRunsAndTriesButNoWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fake leaseholdtest.Fake
		client := fake.Client()
		runs := func(task leasehold.Task) bool {
			ran, err := client.RunIfFree(ctx, "a", time.Hour, leasehold.Options{}, task)
			expect.NoError(t, err)
			return ran
		}
		expect.Equal(t, runs(nothing), true)
		expect.Equal(t, len(fake.Held()), 0)

		time.Sleep(time.Hour - time.Second)
		expect.Equal(t, runs(nothing), false)
		refusal := client.Do(ctx, "a", leasehold.Options{}, nothing)
		expect.Equal(t, expect.As[*leasehold.Error](t, refusal).Reason, "already_ran")
		expect.NoError(t, client.Do(ctx, "a", leasehold.Options{Wait: time.Millisecond}, nothing))

		time.Sleep(time.Second)
		release := func(_ context.Context, guard *leasehold.Guard) error { return guard.Release() }
		expect.Equal(t, runs(release), true)
		expect.Equal(t, runs(nothing), true)
	})
}
