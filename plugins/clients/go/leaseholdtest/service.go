// Connects a real leasehold.Client to the fake. The client calls these methods where it would
// otherwise send HTTP requests. [api.Service] documents them.

package leaseholdtest

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// validity is that of every grant of the fake. It is so long that neither a stop at a breakpoint
// nor a test's fake clock loses a lock, and no renewal is ever due.
var validity = api.ToMillis(api.Forever)

// service implements [api.Service]. It is a type of its own, so that these methods do not become a
// part of the public API of [Fake].
type service struct {
	fake *Fake
}

func (s service) Acquire(
	ctx context.Context, request func() api.Acquire, _ time.Time,
) (api.Grant, api.Delivery, error) {
	c, err := s.fake.enqueue(request())
	if err != nil {
		return api.Grant{}, api.Delivery{}, err
	}
	c.await(ctx, request)
	if err := s.fake.giveUp(c); err != nil {
		return api.Grant{}, api.Delivery{}, cmp.Or(ctx.Err(), err)
	}
	grant := api.Grant{
		GrantID:  c.grant(),
		Mode:     c.Mode,
		TTL:      c.TTL,
		ValidFor: validity,
		Slot:     c.slot,
	}
	return grant, api.Delivery{SentAt: clock.Now()}, nil
}

// await returns when the claim is granted, the context ends or the wait is over. The client splits
// a long wait into parts, and sets KeepPlace on all but the last.
func (c *claim) await(ctx context.Context, nextPart func() api.Acquire) {
	for part := c.Acquire; part.Wait > 0; part = nextPart() {
		select {
		case <-c.granted:
			return
		case <-ctx.Done():
			return
		case <-time.After(part.Wait.Duration()):
		}
		if !part.KeepPlace {
			return
		}
	}
}

func (s service) Withdraw(_ context.Context, request api.Acquire, _ time.Time) error {
	s.fake.mu.Lock()
	defer s.fake.mu.Unlock()
	s.fake.removeLocked(request.RequestID)
	return nil
}

func (service) CancelWait(context.Context, api.Acquire, time.Time) (bool, error) {
	return true, nil
}

func (s service) Release(_ context.Context, report api.Report, _ time.Time) error {
	s.fake.release(report)
	return nil
}

// ReleaseByToken tells the holder of its loss at once. A real holder would learn of it at its next
// renewal, but the fake's locks are never renewed.
func (s service) ReleaseByToken(_ context.Context, report api.Report, _ time.Time) (bool, error) {
	grant := report.GrantID
	if holder := s.fake.holderOf(grant); holder != nil {
		<-holder.hasGuard
		holder.lose(api.ReleasedByToken())
	}
	if s.fake.release(report) {
		return true, nil
	}
	if s.fake.wasReleased(grant) {
		return false, nil
	}
	detail := fmt.Sprintf("token %d does not hold %s", grant.Token, grant.Resource)
	return false, &api.Problem{Status: http.StatusConflict, Code: "not_holder", Detail: detail}
}

func (s service) Holders(
	_ context.Context, resource string, _ time.Time,
) ([]api.LockHolder, error) {
	s.fake.mu.Lock()
	defer s.fake.mu.Unlock()
	var holders []api.LockHolder
	for _, c := range s.fake.holdersLocked(resource) {
		holder := api.LockHolder{ClientID: c.ClientID, Token: c.token, Mode: c.Mode, Metadata: c.Metadata}
		holders = append(holders, holder)
	}
	return holders, nil
}

func (service) Keep(
	_ context.Context, operations []api.Operation, _ api.Limits,
) ([]api.Result, error) {
	results := make([]api.Result, len(operations))
	for i := range results {
		results[i] = api.Result{ValidFor: validity, SentAt: clock.Now()}
	}
	return results, nil
}

func (service) IsAddressPlausible() bool { return true }

func (service) CloseIdleConnections() {}
