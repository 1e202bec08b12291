package leaseholdtest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

var ctx = context.Background()

func nothing(context.Context, *leasehold.Guard) error { return nil }

func ExampleFake_Lose() {
	var fake leaseholdtest.Fake
	task := func(ctx context.Context, _ *leasehold.Guard) error {
		fake.Lose("invoice/42")
		return context.Cause(ctx)
	}
	err := fake.Client().Do(context.Background(), "invoice/42", leasehold.Options{}, task)
	fmt.Println(errors.Is(err, leasehold.ErrLost), fake.Held())
	// Output: true []
}

func TestRefusals(t *testing.T) {
	t.Setenv("LEASEHOLD_SERVER", "not a URL")
	var fake leaseholdtest.Fake
	expectRun := func(want bool, wantErr error) {
		t.Helper()
		ran, err := fake.Client().RunIfFree(ctx, "a", 0, leasehold.Options{Wait: time.Hour}, nothing)
		expect.Equal(t, ran, want)
		expect.Is(t, err, wantErr)
	}
	fake.Refuse("a")
	expectRun(false, nil)
	fake.RefuseWith("a", io.EOF)
	expectRun(false, io.EOF)
	fake.RefuseWith("a", leasehold.NewError(leasehold.ErrNotAcquired, "conflict", ""))
	expectRun(false, leasehold.ErrNotAcquired)
	fake.Allow("a")
	expectRun(true, nil)
}

func TestReadersShareAndDoNotOvertakeAWriter(t *testing.T) {
	var fake leaseholdtest.Fake
	client := fake.Client()
	for range 2 {
		_, err := client.Acquire(ctx, "a", leasehold.Options{Shared: true})
		expect.NoError(t, err)
	}
	writer := make(chan *leasehold.Guard)
	go func() {
		guard, _ := client.Acquire(ctx, "a", leasehold.Options{Wait: time.Hour})
		writer <- guard
	}()
	expect.Eventually(t, func() bool { return fake.Waiting("a") == 1 })
	_, err := client.Acquire(ctx, "a", leasehold.Options{Shared: true})
	expect.Equal(t, len(expect.As[*leasehold.Error](t, err).Holders), 2)

	expect.Equal(t, fake.Lose("a"), true)
	expect.Equal(t, fake.Held()[0], leaseholdtest.Grant{Resource: "a", Token: 3})
	expect.Equal(t, fake.Lose("a"), true)
	expect.Equal(t, expect.Receive(t, writer).State(), leasehold.Lost)
	expect.Equal(t, fake.Lose("a"), false)
}

func TestClockTokensStartAtTheTimeAndRiseAcrossFakes(t *testing.T) {
	nextToken := func(fake *leaseholdtest.Fake) int64 {
		guard, err := fake.Client().Acquire(ctx, "a", leasehold.Options{})
		expect.NoError(t, err)
		expect.NoError(t, guard.Release())
		return guard.Token()
	}
	fakes := []*leaseholdtest.Fake{{ClockTokens: true}, {ClockTokens: true}}
	highest := time.Now().UnixMicro() - 1
	for turn := range 100 {
		token := nextToken(fakes[turn%2])
		expect.Equal(t, token > highest, true)
		highest = token
	}
	expect.Equal(t, nextToken(&leaseholdtest.Fake{}), 1)
}
