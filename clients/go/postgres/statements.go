package postgres

import (
	"context"

	"baton"
	"baton/internal/hook"
)

// Error codes of PostgreSQL.
const (
	inFailedTransaction   = "25P02"
	insufficientPrivilege = "42501"
	lockNotAvailable      = "55P03"
)

// In each statement, $1 is the resource and $2 the token.
const (
	// marker is the key of the advisory lock. It excludes nobody, and all libraries use the same.
	marker = `hashtextextended($1::text, 'baton_fence'::regclass::oid::bigint)`
	others = `pid <> pg_backend_pid()
and database = (select oid from pg_database where datname = current_database())`
	stored = `coalesce((select token from baton_fence where resource = $1::text), -1)`

	// storeToken changes nothing if the row has a higher token. It is a transaction of its own, so
	// it is never idle.
	storeToken = `with changed as (
insert into baton_fence (resource, token) select $1::text, $2::bigint
from (select set_config('lock_timeout', $3::text, true), pg_try_advisory_xact_lock_shared(` + marker + `)) limits
on conflict (resource) do update set token = excluded.token
where baton_fence.token <= excluded.token returning token)
select count(*) = 1 from changed`

	// lockRow keeps the next owner from registering until this transaction has ended.
	lockRow = `select txid_current(), set_config('idle_in_transaction_session_timeout', $3::text, true),
(select pg_try_advisory_xact_lock_shared(` + marker + `) from baton_fence
where resource = $1::text and token = $2::bigint for share) is not null`

	terminate = `select coalesce(string_agg(case when pg_terminate_backend(pid) then pid::text end, ', '), '')
from pg_locks where locktype = 'advisory' and objsubid = 1 and ` + others + `
and (classid::bigint << 32 | objid::bigint) = ` + marker + ` and ` + stored + ` < $2::bigint`

	// blockers takes only a time. The start of a transaction is hidden from other roles.
	blockers = `select coalesce(string_agg(distinct pid::text, ', '), 'none')
from pg_locks join pg_stat_activity using (pid)
where relation = 'baton_fence'::regclass and mode <> 'AccessShareLock' and ` + others + `
and coalesce(xact_start < now() - ($1::text || ' ms')::interval, true)`
)

func register(ctx context.Context, q query, guard *baton.Guard, options []Option) error {
	l, err := limitsOf(options)
	if err != nil {
		return err
	}
	timeout := milliseconds(l.register)
	if err := tryToRegister(ctx, q, guard, timeout); !hasState(err, lockNotAvailable) {
		return err
	}
	if err := terminateFormerOwners(ctx, q, guard); err != nil && !hasState(err, insufficientPrivilege) {
		return err
	}
	if err := tryToRegister(ctx, q, guard, timeout); !hasState(err, lockNotAvailable) {
		return err
	}
	var pids string
	if err := q(ctx, blockers, timeout).Scan(&pids); err != nil {
		return err
	}
	return describe(ErrFenceBlocked, "the fence of %s is locked by a session that this process cannot "+
		"terminate. Use pg_terminate_backend; candidates: %s", guard, pids)
}

func tryToRegister(ctx context.Context, q query, guard *baton.Guard, timeout string) error {
	token, err := guard.Check()
	if err != nil {
		return err
	}
	// Without a lock first, so that neither a former owner nor this one waits for this one.
	var found int64
	if err := q(ctx, "select "+stored, guard.Resource()).Scan(&found); err != nil {
		return err
	}
	owns := found == token
	if found < token {
		err = q(ctx, storeToken, guard.Resource(), token, timeout).Scan(&owns)
	}
	if err == nil && !owns {
		return describe(baton.ErrLost, "another process owns %s", guard)
	}
	return err
}

// terminateFormerOwners is needed because no timeout ends the transaction of a process that is paused
// while the server sends to it.
func terminateFormerOwners(ctx context.Context, q query, guard *baton.Guard) error {
	token, err := guard.Check()
	if err != nil {
		return err
	}
	var pids string
	if err = q(ctx, terminate, guard.Resource(), token).Scan(&pids); pids != "" {
		hook.OwnerOf(guard).Warn("terminated database sessions of a previous owner", "partitions", guard.String(), "pids", pids)
	}
	return err
}

// lock checks the token and locks the fence. It returns the id of the transaction.
func lock(ctx context.Context, q query, guard *baton.Guard, options []Option) (id int64, err error) {
	l, err := limitsOf(options)
	if err != nil {
		return 0, err
	}
	token, err := guard.Check()
	if err != nil {
		return 0, err
	}
	var owns bool
	err = q(ctx, lockRow, guard.Resource(), token, milliseconds(l.idle)).Scan(&id, new(string), &owns)
	if err == nil && !owns {
		return 0, describe(baton.ErrLost, "another process owns %s, or Register was not called", guard)
	}
	return id, err
}

func isCurrent(ctx context.Context, q query, id int64) (isOpen bool, err error) {
	err = q(ctx, "select txid_current_if_assigned() is not distinct from $1::bigint", id).Scan(&isOpen)
	return isOpen, err
}
