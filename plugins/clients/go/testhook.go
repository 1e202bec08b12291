package leasehold

import (
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
)

func init() {
	testhook.NewClient = func(service api.Service, id string, onGuard func(int64, testhook.Lose)) any {
		client := newClient(service, Config{ClientID: id})
		client.keeper.alarm.RuntimeOnly = true
		client.onGuard = func(g *Guard) { onGuard(g.Token(), g.lose) }
		return client
	}
}
