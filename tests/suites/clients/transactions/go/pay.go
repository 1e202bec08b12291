package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	leasehold "leasehold.invalid/leasehold.git/plugins/clients/go"
)

// payment includes the balance of its account.
type payment struct {
	id, account, amount, balance int
	paid                         bool
}

// The client's README shows the rest of this file.
func pay(ctx context.Context, locks *leasehold.Client, db *pgxpool.Pool, p payment) error {
	resource := fmt.Sprintf("account/%d", p.account)
	options := leasehold.Options{Wait: 2 * time.Second}
	return locks.Do(ctx, resource, options, func(ctx context.Context, guard *leasehold.Guard) error {
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SELECT leasehold.guard($1, $2)", guard.Resource(), guard.Token())
			if err != nil {
				return err
			}
			const readAgain = `SELECT amount, paid, balance
				FROM payment JOIN account ON account.id = account_id WHERE payment.id = $1`
			err = tx.QueryRow(ctx, readAgain, p.id).Scan(&p.amount, &p.paid, &p.balance)
			if err != nil || p.paid {
				return err
			}
			var writes pgx.Batch
			writes.Queue("UPDATE account SET balance = $1 WHERE id = $2", p.balance+p.amount, p.account)
			writes.Queue("UPDATE payment SET paid = true WHERE id = $1", p.id)
			return tx.SendBatch(ctx, &writes).Close()
		})
	})
}
