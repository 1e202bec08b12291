// Rivals runs the workers with etcd's package concurrency, or with redsync.
package main

import (
	"context"
	"log"
	"os"
	"sync"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"peers/worker"
)

func main() {
	switch library, address := os.Args[1], os.Args[2]; library {
	case "etcd":
		serveEtcd(address)
	case "redsync":
		serveRedsync(address)
	default:
		log.Fatalf("there is no library %q", library)
	}
}

func serveEtcd(address string) {
	client := worker.Must(etcd.New(etcd.Config{Endpoints: []string{address}}))
	// Workers that shared a session would not exclude each other.
	var sessions sync.Map
	worker.Serve(func(number int, name string) worker.Lock {
		session, exists := sessions.Load(number)
		if !exists {
			session = worker.Must(concurrency.NewSession(client))
			sessions.Store(number, session)
		}
		mutex := concurrency.NewMutex(session.(*concurrency.Session), name)
		return func(hold func()) error {
			ctx, cancel := context.WithTimeout(context.Background(), worker.Wait)
			defer cancel()
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			hold()
			return mutex.Unlock(context.Background())
		}
	})
}

// Its default retries last about as long as worker.Wait.
func serveRedsync(address string) {
	locks := redsync.New(goredis.NewPool(redis.NewClient(&redis.Options{Addr: address})))
	worker.Serve(func(_ int, name string) worker.Lock {
		mutex := locks.NewMutex(name)
		return func(hold func()) error {
			if err := mutex.Lock(); err != nil {
				return err
			}
			hold()
			_, err := mutex.Unlock()
			return err
		}
	})
}
