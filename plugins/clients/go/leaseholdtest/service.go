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

// With this validity, neither a breakpoint nor a test's clock loses a lock.
var validity = api.ToMillis(api.Forever)

// service implements [api.Service] apart from [Fake], to keep the methods out of its interface.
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

// await returns at the grant, or when the context or the last part of the wait has ended.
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

// Withdraw has nothing to do, because a wait leaves the queue as it returns.
func (service) Withdraw(context.Context, api.Acquire, time.Time) error { return nil }

func (service) CancelWait(context.Context, api.Acquire, time.Time) (bool, error) {
	return true, nil
}

func (s service) Release(_ context.Context, grant api.GrantID, _ time.Time) error {
	s.fake.release(grant)
	return nil
}

// ReleaseByToken tells the holder at once, because the fake has no renewals that would.
func (s service) ReleaseByToken(_ context.Context, grant api.GrantID, _ time.Time) (bool, error) {
	if holder := s.fake.holderOf(grant); holder != nil {
		<-holder.hasGuard
		holder.lose(api.ReleasedByToken())
	}
	if s.fake.release(grant) {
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

// GapBefore lets every job run, because the fake keeps no history.
func (service) GapBefore(context.Context, api.GrantID, time.Time) (time.Duration, error) {
	return api.NoEarlierGrant, nil
}

func (s service) Keep(
	_ context.Context, operations []api.Operation, _ api.Limits,
) ([]api.Result, error) {
	results := make([]api.Result, len(operations))
	for i, operation := range operations {
		if operation.Verb == api.Release {
			s.fake.release(operation.GrantID)
		}
		results[i] = api.Result{ValidFor: validity, SentAt: clock.Now()}
	}
	return results, nil
}

func (service) IsAddressPlausible() bool { return true }

func (service) CloseIdleConnections() {}
