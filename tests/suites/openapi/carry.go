// Carry acquires, renews and releases a lock with a generated client, and prints the token.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	openapi "example.com/generated/client"
)

func main() {
	settings := openapi.NewConfiguration()
	settings.Servers = openapi.ServerConfigurations{{URL: os.Args[1]}}
	locks := openapi.NewAPIClient(settings).LocksAPI
	ctx := context.Background()

	acquire := openapi.NewAcquire("report", "go")
	acquire.SetTtlMs(3_600_000)
	grant, _, err := locks.AcquireLock(ctx).Acquire(*acquire).Execute()
	check("acquire", err)
	_, _, err = locks.RenewLock(ctx).Renew(*openapi.NewRenew("report", grant.Token)).Execute()
	check("renew", err)
	_, _, err = locks.ReleaseLock(ctx).Release(*openapi.NewRelease("report", grant.Token)).Execute()
	check("release", err)
	// The last token is nullable, which generators map to a type of its own.
	lock, _, err := locks.Lock(ctx).Resource("report").Execute()
	check("read", err)
	fmt.Println(grant.Token, lock.GetLastToken())
}

func check(step string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", step, err)
	}
}
