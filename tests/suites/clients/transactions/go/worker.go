// The fenced transaction with pgx. It takes the orders that ../workers.py describes.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
	"leasehold.invalid/leasehold.git/plugins/clients/go/leaseholdtest"
)

func main() {
	ctx := context.Background()
	db, err := pgxpool.New(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	realLocks, err := leasehold.New(leasehold.Config{})
	if err != nil {
		log.Fatal(err)
	}
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		tokens, ids, _ := strings.Cut(orders.Text(), " ")
		locks := realLocks
		if tokens != "real" {
			fake := leaseholdtest.Fake{ClockTokens: tokens == "clock"}
			locks = fake.Client()
		}
		fmt.Println("outcome:", outcome(loadAndPay(ctx, locks, db, ids)))
	}
}

func loadAndPay(ctx context.Context, locks *leasehold.Client, db *pgxpool.Pool, ids string) error {
	const load = `SELECT payment.id, account_id, amount, paid, balance
		FROM payment JOIN account ON account.id = account_id WHERE payment.id = $1`
	for _, id := range strings.Fields(ids) {
		var p payment
		err := db.QueryRow(ctx, load, id).Scan(&p.id, &p.account, &p.amount, &p.paid, &p.balance)
		if err != nil {
			return err
		}
		if err := pay(ctx, locks, db, p); err != nil {
			return err
		}
	}
	return nil
}

func outcome(err error) string {
	switch {
	case err == nil:
		return "paid"
	case leasehold.IsStaleToken(err):
		return fmt.Sprintf("stale %q", err)
	case errors.Is(err, leasehold.ErrLost):
		return fmt.Sprintf("lost %q", err)
	default:
		return fmt.Sprintf("failed %q", err)
	}
}
