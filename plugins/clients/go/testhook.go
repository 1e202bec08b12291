// Lets package leaseholdtest build a Client on its in-memory service. The constructor is passed
// through the internal package testhook, so that it need not be a part of the public API.

package leasehold

import (
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/testhook"
)

func init() {
	testhook.NewClient = func(service api.Service, id string, onGuard func(int64, testhook.Lose)) any {
		client := newClient(service, Config{ClientID: id})
		// The fake clock of testing/synctest drives only Go's own timers.
		client.keeper.alarm.RuntimeOnly = true
		client.onGuard = func(g *Guard) { onGuard(g.Token(), g.lose) }
		return client
	}
}
