package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"baton"
	"baton/postgres"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

// An execute runs a statement in a transaction.
type execute func(statement string) error

// A database is one of the drivers.
type database struct {
	register func() error
	fenced   func(work func(execute) error) error
	// own fences a transaction that the program opens and ends.
	own   func(commits bool, work func(execute) error) error
	close func()
}

func limits() (options []postgres.Option) {
	if d := millis("IDLE_TIMEOUT_MS"); d > 0 {
		options = append(options, postgres.IdleTimeout(d))
	}
	if d := millis("REGISTER_TIMEOUT_MS"); d > 0 {
		options = append(options, postgres.RegisterTimeout(d))
	}
	return options
}

func ofSQL(ctx context.Context, g *baton.Guard, db *sql.DB) database {
	in := func(tx *sql.Tx) execute {
		return func(statement string) error {
			_, err := tx.ExecContext(ctx, statement)
			return err
		}
	}
	return database{
		register: func() error {
			if err := postgres.Register(ctx, db, g, limits()...); err != nil {
				return err
			}
			return db.QueryRowContext(ctx, "select count(*) from ledger").Scan(new(int))
		},
		fenced: func(work func(execute) error) error {
			return postgres.Fenced(ctx, db, g, func(tx *sql.Tx) error { return work(in(tx)) }, limits()...)
		},
		own: func(commits bool, work func(execute) error) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer tx.Rollback()
			if err := postgres.Fence(ctx, tx, g, limits()...); err != nil {
				return err
			}
			if err := work(in(tx)); err != nil || !commits {
				return err
			}
			return tx.Commit()
		},
		close: func() { db.Close() },
	}
}

// openPool uses pgx's own interface, and the pool's database/sql adapter for Fenced.
func openPool(ctx context.Context, g *baton.Guard) (database, error) {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return database{}, err
	}
	rollBack := errors.New("roll back")
	own := func(commits bool, work func(execute) error) error {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := postgres.FencePgx(ctx, tx, g, limits()...); err != nil {
				return err
			}
			err := work(func(statement string) error {
				_, err := tx.Exec(ctx, statement)
				return err
			})
			if err == nil && !commits {
				return rollBack
			}
			return err
		})
		if errors.Is(err, rollBack) {
			return nil
		}
		return err
	}
	return database{
		register: func() error {
			if err := postgres.RegisterPgx(ctx, pool, g, limits()...); err != nil {
				return err
			}
			if err := postgres.FencePgx(ctx, pool, g); !errors.Is(err, postgres.ErrNotInTransaction) {
				return fmt.Errorf("a pool was taken for a transaction: %v", err)
			}
			return nil
		},
		fenced: ofSQL(ctx, g, stdlib.OpenDBFromPool(pool)).fenced,
		own:    own,
		close:  pool.Close,
	}, nil
}

func act(db database, g *baton.Guard, action string) error {
	write := func(run execute) error { return run(fmt.Sprintf("insert into ledger values (%d)", g.Token())) }
	if strings.HasPrefix(action, "own-") {
		return db.own(action == "own-commit", write)
	}
	return db.fenced(func(run execute) error {
		if err := write(run); err != nil {
			return err
		}
		switch action {
		case "raise":
			return errors.New("an error of the program")
		case "caught-error":
			_ = run("select 1/0")
		case "rollback":
			_ = run("rollback")
		case "pause":
			fmt.Println("inside", g.Partition())
			waitWhile(isUnfinished)
			return write(run)
		case "large-result":
			fmt.Println("inside", g.Partition())
			return run("select pg_sleep(0.01), repeat('x', 1000000) from generate_series(1, 300)")
		}
		return nil
	})
}

func open(ctx context.Context, g *baton.Guard) (database, error) {
	if os.Getenv("DRIVER") == "pgxpool" {
		return openPool(ctx, g)
	}
	// lib/pq requires TLS by default.
	driver := map[string]string{"pgx": "pgx", "pq": "postgres"}[os.Getenv("DRIVER")]
	db, err := sql.Open(driver, os.Getenv("DATABASE_URL")+"?sslmode=disable")
	return ofSQL(ctx, g, db), err
}

func fencing(ctx context.Context, g *baton.Guard) error {
	db, err := open(ctx, g)
	if err != nil {
		return err
	}
	defer db.close()
	if err := db.register(); err != nil {
		fmt.Println("error", g.Partition(), codeOf(err))
		return err
	}
	fmt.Println("registered", g.Partition())
	for baton.Sleep(ctx, 50*time.Millisecond) {
		action, _ := os.ReadFile("action")
		if len(action) == 0 || os.Remove("action") != nil {
			continue
		}
		if err := act(db, g, string(action)); err != nil {
			fmt.Println("error", g.Partition(), codeOf(err))
			fmt.Fprintln(os.Stderr, err)
		} else {
			fmt.Println("done", g.Partition(), string(action))
		}
	}
	return nil
}
