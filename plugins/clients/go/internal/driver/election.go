package main

import (
	"context"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

func (d *driver) lead(ctx context.Context, o order) error {
	task := func(ctx context.Context, guard *leasehold.Guard) error {
		d.say(o.ID, event{"event": "leading", "token": guard.Token()})
		<-ctx.Done()
		d.say(o.ID, event{"event": "stopped"})
		return ctx.Err()
	}
	options := leasehold.LeadOptions{TTL: o.TTL.Duration(), Metadata: o.Metadata}
	return d.client.Lead(ctx, o.Resource, options, task)
}

func (d *driver) leader(ctx context.Context, o order) (event, error) {
	leader, err := d.client.Leader(ctx, o.Resource)
	if leader == nil {
		return event{"event": "leader", "leader": nil}, err
	}
	fields := event{"client_id": leader.ClientID, "token": leader.Token, "metadata": leader.Metadata}
	return event{"event": "leader", "leader": fields}, nil
}
