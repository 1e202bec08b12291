package leasehold

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
)

func TestAFailedLeftoverGoesToTheBackUntilItsAnswerIsDefinite(t *testing.T) {
	t.Parallel()
	queue := newLeftovers(newActivity(), slog.Default)
	tries := make(chan string)
	entry := func(name string, outcomes ...error) leftover {
		return leftover{name, func(context.Context, time.Duration) error {
			tries <- name
			outcome := outcomes[0]
			outcomes = outcomes[1:]
			return outcome
		}}
	}
	queue.add(entry("a", &api.Problem{Status: 429}, nil))
	queue.add(entry("b", &api.Problem{Status: 403}))
	for _, name := range []string{"a", "b", "a"} {
		expect.Equal(t, expect.Receive(t, tries), name)
	}
	expect.NoError(t, queue.activity.wait(context.Background()))
	expect.Equal(t, len(queue.abandon()), 0)
}

func TestLeftoversAreBoundedAndEndWithTheClient(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	queue := newLeftovers(newActivity(), func() *slog.Logger { return logger })
	hang := func(ctx context.Context, _ time.Duration) error {
		<-ctx.Done()
		return io.EOF
	}
	for range maxLeftovers + 1 {
		queue.add(leftover{"a", hang})
	}
	expect.Equal(t, len(queue.abandon()), maxLeftovers)
	expect.NoError(t, queue.activity.wait(context.Background()))
	expect.Equal(t, strings.Count(log.String(), "left to its TTL"), 1)
}

// withdrawer loses the answer to an acquire in a batch, and shows for each withdrawal whether that
// batch was still open.
type withdrawer struct {
	api.Service
	batch   context.Context
	wasOpen chan bool
}

func (w withdrawer) Acquire(
	context.Context, func() api.Acquire, time.Time,
) (api.Grant, api.Delivery, error) {
	return api.Grant{}, api.Delivery{InDoubt: true, BatchEnded: w.batch.Done()}, io.EOF
}

func (w withdrawer) Withdraw(context.Context, api.Acquire, time.Time) error {
	w.wasOpen <- w.batch.Err() == nil
	return nil
}

func (withdrawer) IsAddressPlausible() bool { return true }

func TestAWithdrawalBeyondTheLimitOfCleanUpsStillFollowsItsBatch(t *testing.T) {
	t.Parallel()
	batch, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	service := withdrawer{batch: batch, wasOpen: make(chan bool, 1)}
	client := newClient(service, Config{Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
	for range maxCleanUps {
		client.activity.cleanUps <- struct{}{}
	}
	_, err := client.Acquire(context.Background(), "a", Options{})
	expect.Is(t, err, io.EOF)
	expect.Equal(t, expect.Receive(t, service.wasOpen), false)
}
