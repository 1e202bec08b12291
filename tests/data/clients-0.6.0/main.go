// A program written against the Go client of release 0.6.0. Never edit it: if it does not compile
// or run, the client has broken its users.
//
// It uses what that release added. The programs of earlier releases use the rest.
package main

import (
	"context"
	"fmt"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func main() {
	clockTokens(context.Background())
	fmt.Println("done")
}

func clockTokens(ctx context.Context) {
	first := firstTokenOf(ctx, &leaseholdtest.Fake{ClockTokens: true})
	second := firstTokenOf(ctx, &leaseholdtest.Fake{ClockTokens: true})
	expect(time.Since(time.UnixMicro(first)).Abs() < time.Hour, true)
	expect(second > first, true)
	expect(firstTokenOf(ctx, &leaseholdtest.Fake{}), 1)
}

func firstTokenOf(ctx context.Context, fake *leaseholdtest.Fake) int64 {
	guard, err := fake.Client().Acquire(ctx, "go/invoice", leasehold.Options{})
	expect(err, nil)
	expect(guard.Release(), nil)
	return guard.Token()
}

func expect[T comparable](found, expected T) {
	if found != expected {
		panic(fmt.Sprintf("expected %v, found %v", expected, found))
	}
}
