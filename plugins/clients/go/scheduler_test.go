package leasehold

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/expect"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/renewal"
)

// silent shows the context of each batch, which is overdue at once and never answered.
type silent struct {
	api.Service
	overdue chan context.Context
}

func (s silent) Batch(
	ctx context.Context, _ api.Batch, patience api.Patience,
) ([]api.Result, api.Delivery, error) {
	patience.OnOverdue(io.EOF)
	select {
	case s.overdue <- ctx:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil, api.Delivery{}, ctx.Err()
}

func TestUnansweredRenewalsAreBoundedAndEndWithTheLocks(t *testing.T) {
	service := silent{overdue: make(chan context.Context)}
	client := newClient(service, Config{})
	now := clock.Now()
	due := renewal.New(now, now, time.Hour, renewal.Terms{TTL: 10 * time.Hour})
	for range 1000 {
		client.scheduler.add(&Guard{client: client, lease: due})
	}
	var open []context.Context
	hasEnded := func(ctx context.Context) bool { return ctx.Err() != nil }
	for range maxOverdue + maxBatches {
		open = append(open, expect.Receive(t, service.overdue))
	}
	open = slices.DeleteFunc(open, hasEnded)
	expect.Equal(t, len(open) <= maxOverdue, true)
	client.scheduler.shutDown()
	client.scheduler.abandon()
	expect.Equal(t, len(slices.DeleteFunc(open, hasEnded)), 0)
}
