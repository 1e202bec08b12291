// Package testhook gives package leaseholdtest access to what package leasehold does not export.
package testhook

import "leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"

// Lose tells a guard at once that its grant has ended.
type Lose func(problem *api.Problem)

// NewClient returns a *leasehold.Client of the service that reads no environment variables. It
// calls onGuard with each guard before handing that out. Package leasehold sets the variable.
var NewClient func(service api.Service, id string, onGuard func(token int64, lose Lose)) any
