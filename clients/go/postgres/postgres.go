// Package postgres is a fence for PostgreSQL: a transaction that only the owner of a partition can
// commit. It works with database/sql and any driver whose errors have a method SQLState, such as
// pgx and lib/pq, and with pgx's own interface.
//
// [baton.Guard.Check] alone is not enough. A process can be paused after it, and write long after
// another process has taken over. The table baton_fence has the newest token of each partition. A
// new owner registers its token before it reads, and each transaction locks the row until it ends.
//
// Two things keep a paused process from holding that lock forever. PostgreSQL closes a connection
// that is idle in a fenced transaction. And each such transaction holds an advisory lock as a
// marker, by which the next owner finds and terminates it.
package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"baton"
	"baton/internal/hook"
)

// Table creates the table of the fence.
const Table = `create table if not exists baton_fence (
    resource text primary key,
    token bigint not null
)`

// The errors of the fence, besides [baton.ErrLost], for [errors.Is].
var (
	// ErrNotCommitted: the function passed to [Fenced] has returned nil, but its work is not committed
	// under the fence.
	ErrNotCommitted = &baton.Error{Code: "NOT_COMMITTED", Message: "the work is not committed"}
	// ErrNotInTransaction: [Fence] or [FencePgx] was given a pool, or a connection without a transaction.
	ErrNotInTransaction = &baton.Error{Code: "NOT_IN_TRANSACTION", Message: "no transaction is open"}
	// ErrFenceBlocked: a session that this process cannot terminate holds the fence.
	ErrFenceBlocked = &baton.Error{Code: "FENCE_BLOCKED", Message: "the fence is locked"}
)

// An Option changes a time limit.
type Option func(*limits)

// IdleTimeout is how long a fenced transaction may wait between two statements before PostgreSQL
// closes its connection. Default: 5 s.
func IdleTimeout(d time.Duration) Option { return func(l *limits) { l.idle = d } }

// RegisterTimeout is the time that transactions of previous owners get to finish before [Register]
// terminates them. Default: 5 s.
func RegisterTimeout(d time.Duration) Option { return func(l *limits) { l.register = d } }

type limits struct{ idle, register time.Duration }

func limitsOf(options []Option) (limits, error) {
	l := limits{5 * time.Second, 5 * time.Second}
	for _, set := range options {
		set(&l)
	}
	// To PostgreSQL, 0 ms means no limit.
	if min(l.idle, l.register) < time.Millisecond || max(l.idle, l.register).Milliseconds() > math.MaxInt32 {
		return l, describe(baton.ErrInvalidSetting, "fence timeouts must be 1 ms to 24 days")
	}
	return l, nil
}

// A Querier is *sql.Tx or a wrapper of it, such as GORM's tx.Statement.ConnPool.
type Querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// A Row is pgx.Row.
type Row interface{ Scan(dest ...any) error }

// A PgxQuerier is pgx.Tx, *pgx.Conn or *pgxpool.Pool.
type PgxQuerier[R Row] interface {
	QueryRow(ctx context.Context, sql string, args ...any) R
}

// A PgxDB is *pgx.Conn or *pgxpool.Pool, but not a transaction.
type PgxDB[R Row] interface {
	PgxQuerier[R]
	Ping(ctx context.Context) error
}

// A query runs a statement that returns exactly one row.
type query func(ctx context.Context, sql string, args ...any) Row

func queryOf[R Row](run func(context.Context, string, ...any) R) query {
	return func(ctx context.Context, sql string, args ...any) Row { return run(ctx, sql, args...) }
}

// Register records this process as the owner in the database. Call it before the first read. From
// then on, no previous owner can commit a fenced transaction. It returns [baton.ErrLost] if there
// is a newer owner.
func Register(ctx context.Context, db *sql.DB, guard *baton.Guard, options ...Option) error {
	return register(ctx, queryOf(db.QueryRowContext), guard, options)
}

// RegisterPgx is [Register] for pgx's own interface.
func RegisterPgx[R Row](ctx context.Context, db PgxDB[R], guard *baton.Guard, options ...Option) error {
	return register(ctx, queryOf(db.QueryRow), guard, options)
}

// Fence fences a transaction that the caller has begun and will commit: no newer owner can register
// until it ends. After an error, such as [baton.ErrLost], the caller must roll back.
func Fence(ctx context.Context, tx Querier, guard *baton.Guard, options ...Option) error {
	return fence(ctx, queryOf(tx.QueryRowContext), guard, options)
}

// FencePgx is [Fence] for a pgx.Tx, for example as the first step inside pgx.BeginFunc.
func FencePgx[R Row](ctx context.Context, tx PgxQuerier[R], guard *baton.Guard, options ...Option) error {
	return fence(ctx, queryOf(tx.QueryRow), guard, options)
}

func fence(ctx context.Context, q query, guard *baton.Guard, options []Option) error {
	id, err := lock(ctx, q, guard, options)
	if err != nil {
		return err
	}
	if isOpen, err := isCurrent(ctx, q, id); err != nil || isOpen {
		return err
	}
	return describe(ErrNotInTransaction, "the fence of %s protects nothing outside a transaction", guard)
}

// commitTimeout bounds a commit, which the end of the caller's context does not interrupt.
const commitTimeout = 30 * time.Second

// Fenced runs work in a transaction, and returns nil only if that is committed under the guard's
// token. It rolls back if work returns an error or panics, or if ctx is done before the commit
// begins. work must not commit or roll back.
func Fenced(ctx context.Context, db *sql.DB, guard *baton.Guard, work func(*sql.Tx) error, options ...Option) error {
	// A handler may return a cancellation without a log line, which would hide a lost final write.
	if err := ctx.Err(); err != nil {
		hook.OwnerOf(guard).Warn("a fenced transaction was skipped because its context is done; "+
			"to write while stopping, use context.WithoutCancel", "partitions", guard.String())
		return err
	}
	// A commit that is cancelled has an unknown outcome, and every move would risk one.
	txCtx, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	detach := context.AfterFunc(ctx, abort)
	defer detach()
	tx, err := db.BeginTx(txCtx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	id, err := lock(ctx, queryOf(tx.QueryRowContext), guard, options)
	if err == nil {
		err = work(tx)
	}
	if err == nil {
		err = verify(ctx, tx, guard, id)
	}
	if !detach() && (err == nil || errors.Is(err, ErrNotCommitted) || errors.Is(err, sql.ErrTxDone)) {
		return ctx.Err()
	} else if err != nil {
		return err
	}
	defer time.AfterFunc(commitTimeout, abort).Stop()
	return tx.Commit()
}

// verify makes sure that a commit now stores the work. PostgreSQL answers the COMMIT of a failed
// transaction with ROLLBACK, and no error.
func verify(ctx context.Context, tx *sql.Tx, guard *baton.Guard, id int64) error {
	isOpen, err := isCurrent(ctx, queryOf(tx.QueryRowContext), id)
	switch {
	case hasState(err, inFailedTransaction):
		return describe(ErrNotCommitted, "nothing was committed for %s: a statement failed, and its error was ignored", guard)
	case errors.Is(err, sql.ErrTxDone) || (err == nil && !isOpen):
		return describe(ErrNotCommitted, "the function for %s committed or rolled back the fenced transaction itself", guard)
	}
	return err
}

func hasState(err error, state string) bool {
	var failure interface{ SQLState() string }
	return errors.As(err, &failure) && failure.SQLState() == state
}

func describe(kind *baton.Error, format string, arguments ...any) error {
	return &baton.Error{Code: kind.Code, Message: fmt.Sprintf(format, arguments...)}
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
