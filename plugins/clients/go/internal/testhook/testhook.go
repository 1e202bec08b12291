// Package testhook gives package leaseholdtest access to what package leasehold does not export.
package testhook

import "leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"

// Lose tells a guard at once that its grant has ended.
type Lose func(problem *api.Problem)

// NewClient returns a *leasehold.Client that uses the given service and reads no environment
// variables. The client calls onGuard for each new guard, before the application gets the guard.
//
// Package leasehold sets this variable in its init. The result has the type any because this
// package cannot import package leasehold, which imports it.
var NewClient func(service api.Service, id string, onGuard func(token int64, lose Lose)) any
