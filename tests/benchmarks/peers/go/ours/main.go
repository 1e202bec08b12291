// Ours runs the workers with Leasehold's client.
package main

import (
	"context"

	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"

	"peers/worker"
)

func main() {
	ctx := context.Background()
	locks := worker.Must(leasehold.New(leasehold.Config{}))
	defer locks.Close(ctx)
	options := leasehold.Options{Wait: worker.Wait}
	worker.Serve(func(_ int, name string) worker.Lock {
		return func(hold func()) error {
			return locks.Do(ctx, name, options, func(ctx context.Context, _ *leasehold.Guard) error {
				hold()
				return ctx.Err()
			})
		}
	})
}
