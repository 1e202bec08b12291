// A program written against the Go client of release 0.3.0. Never edit it: if it does not compile
// or run, the client has broken its users.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

func main() {
	secretFile := os.Getenv("LEASEHOLD_CREDENTIAL_FILE")
	billing := must(leasehold.New(leasehold.Config{
		Servers:        []string{os.Getenv("LEASEHOLD_SERVER")},
		ClientID:       "billing",
		CredentialFile: secretFile,
		CAFile:         os.Getenv("LEASEHOLD_SERVER_CA"),
		TLS:            &tls.Config{MinVersion: tls.VersionTLS13},
		Timeout:        time.Minute,
	}))
	secret := string(must(os.ReadFile(secretFile)))
	reports := must(leasehold.New(leasehold.Config{ClientID: "reports", Credential: secret}))

	ctx := context.Background()
	exclusive(ctx, billing, reports)
	shared(ctx, billing, reports)
	scheduledJob(ctx, billing, reports)
	loss(ctx, must(leasehold.New(leasehold.Config{})))
	refusals(ctx, billing)
	fmt.Println("done")
}

func exclusive(ctx context.Context, billing, reports *leasehold.Client) {
	metadata := map[string]string{"job": "7"}
	options := leasehold.Options{TTL: time.Hour, Wait: time.Minute, ShedEarly: true, Metadata: metadata}
	guard := must(billing.Acquire(ctx, "go/invoice", options))
	expect(guard.Check(), nil)
	expect(guard.Resource(), "go/invoice")
	expect(guard.State(), leasehold.Held)
	expect(guard.Remaining() > 0, true)
	expect(guard.Header().Get("Fencing-Token"), strconv.FormatInt(guard.Token(), 10))

	_, err := reports.Acquire(ctx, "go/invoice", leasehold.Options{})
	held := expectError(err, leasehold.ErrNotAcquired)
	expect(held.Code, "held")
	expect(held.Holders[0].ClientID, "billing")
	expect(guard.Release(), nil)

	successor := must(reports.Acquire(ctx, "go/invoice", options))
	expect(successor.Token() > guard.Token(), true)
	expect(successor.Release(), nil)
}

func shared(ctx context.Context, billing, reports *leasehold.Client) {
	options := leasehold.Options{TTL: time.Hour, Shared: true}
	var readTogether leasehold.Task = func(ctx context.Context, guard *leasehold.Guard) error {
		return reports.Do(ctx, guard.Resource(), options, work)
	}
	expect(billing.Do(ctx, "go/ledger", options, readTogether), nil)
}

func scheduledJob(ctx context.Context, billing, reports *leasehold.Client) {
	options := leasehold.Options{TTL: time.Hour}
	expect(must(billing.RunIfFree(ctx, "go/nightly", 10*time.Minute, options, work)), true)
	expect(must(reports.RunIfFree(ctx, "go/nightly", 10*time.Minute, options, work)), false)
}

func work(_ context.Context, guard *leasehold.Guard) error {
	if guard.State() == leasehold.Uncertain {
		return errors.New("the last renewal has failed")
	}
	return guard.Check()
}

func loss(ctx context.Context, client *leasehold.Client) {
	options := leasehold.Options{TTL: time.Hour, MaxHold: 200 * time.Millisecond}
	guard := must(client.Acquire(ctx, "go/brief", options))
	whileHeld := guard.Context(ctx)
	<-whileHeld.Done()
	expect(errors.Is(context.Cause(whileHeld), leasehold.ErrLost), true)
	expect(guard.State(), leasehold.Lost)
	expect(errors.Is(guard.Release(), leasehold.ErrLost), true)
}

func refusals(ctx context.Context, client *leasehold.Client) {
	err := client.Do(ctx, "outside/1", leasehold.Options{}, work)
	denied := expectError(err, leasehold.ErrDenied)
	expect(denied.Code, "forbidden")
	expect(denied.Reason, "scope")
	expect(denied.Policy, "")
	expect(denied.How, "")
	expect(denied.RetryAfterMs, 0)
	expect(denied.Detail != "", true)

	err = client.Do(ctx, "go/invoice", leasehold.Options{Wait: -time.Minute}, work)
	expect(errors.Is(err, leasehold.ErrInvalid), true)

	config := leasehold.Config{Servers: []string{os.Getenv("DEAD_SERVER")}, Timeout: 100 * time.Millisecond}
	cutOff := must(leasehold.New(config))
	err = cutOff.Do(ctx, "go/invoice", leasehold.Options{}, work)
	expect(errors.Is(err, leasehold.ErrUnavailable), true)
}

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func expect[T comparable](found, expected T) {
	if found != expected {
		panic(fmt.Sprintf("expected %v, found %v", expected, found))
	}
}

func expectError(err, kind error) *leasehold.Error {
	var answer *leasehold.Error
	if !errors.Is(err, kind) || !errors.As(err, &answer) {
		panic(fmt.Sprintf("expected %v, found %v", kind, err))
	}
	return answer
}
