package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"baton"
	"baton/postgres"
	// To use PostgreSQL, uncomment the driver:
	// _ "github.com/jackc/pgx/v5/stdlib"
)

// databaseTimeout leaves room for Register, which may wait 5 s for a previous owner, twice.
const databaseTimeout = 15 * time.Second

type store interface {
	register(ctx context.Context, tenant *baton.Guard) error
	read(ctx context.Context, key string) (int64, error)
	write(ctx context.Context, tenant *baton.Guard, count int64) error
}

func openStore(url string) (store, error) {
	if url == "" {
		return noDatabase{}, nil
	}
	pool, err := sql.Open("pgx", url)
	if err != nil {
		return nil, fmt.Errorf("DATABASE_URL needs the driver in store.go: %w", err)
	}
	pool.SetMaxOpenConns(4)
	pool.SetMaxIdleConns(4)
	return database{pool}, nil
}

type database struct{ pool *sql.DB }

func (d database) register(ctx context.Context, tenant *baton.Guard) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	return postgres.Register(ctx, d.pool, tenant)
}

func (d database) read(ctx context.Context, key string) (count int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	const query = "select count from counter where resource = $1"
	err = d.pool.QueryRowContext(ctx, query, group+"/"+key).Scan(&count)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return count, err
}

func (d database) write(ctx context.Context, tenant *baton.Guard, count int64) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	return postgres.Fenced(ctx, d.pool, tenant, func(tx *sql.Tx) error {
		const upsert = `insert into counter (resource, count) values ($1, $2)
			on conflict (resource) do update set count = excluded.count`
		_, err := tx.ExecContext(ctx, upsert, group+"/"+tenant.Key(), count)
		return err
	})
}

// noDatabase stores nothing, so a count restarts with each owner.
type noDatabase struct{}

func (noDatabase) register(context.Context, *baton.Guard) error { return nil }

func (noDatabase) read(context.Context, string) (int64, error) { return 0, nil }

func (noDatabase) write(_ context.Context, tenant *baton.Guard, _ int64) error {
	_, err := tenant.Check()
	return err
}
