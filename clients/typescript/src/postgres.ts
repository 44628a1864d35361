// A fence for PostgreSQL: a transaction that only the owner of a partition can commit.
//
// `check` alone is not enough. A process can be frozen after it, and write when another process has
// long taken over. The table `baton_fence` has the newest token of each partition. A new owner
// registers its token before it reads, and each transaction locks the row until it ends.
//
// Two things keep a frozen process from holding that lock forever. PostgreSQL closes a connection
// that is idle in a fenced transaction. And each such transaction holds an advisory lock as a
// marker, by which the next owner finds and terminates it.
import { BatonError, codeOf, describe, invalidSetting, Lost } from './errors.js';
import { TIMER_MAX, type Guard } from './guard.js';
import { Upcoming } from './upcoming.js';
import { hasMethods } from './options.js';

/** A pool of the package `pg`. */
export interface Pool<C extends Client> {
  connect(): Promise<C>;
  // TypeScript infers `C` from pg's pool only if this has as many overloads.
  connect(callback: never): void;
}
export interface Client {
  query(text: string, values?: unknown[]): Promise<{ rowCount: number | null }>;
  release(error?: Error | boolean): void;
}
/** An open transaction: a client of `pg` after `begin`, or the `tx` of Drizzle. */
export type Transaction =
  { query(text: string): PromiseLike<unknown> } | { execute(text: string): PromiseLike<unknown> };

export interface FenceOptions {
  /**
   * PostgreSQL closes the connection if the transaction is idle for this many milliseconds, as it is
   * in a frozen process. Default: 5,000.
   */
  idleTimeout?: number | undefined;
}
export interface RegisterOptions {
  /**
   * How long former owners' transactions have to finish before they are terminated, in
   * milliseconds. Default: 5,000.
   */
  timeout?: number | undefined;
}

export const TABLE = `create table if not exists baton_fence (
    resource text primary key,
    token bigint not null
)`;

const DEFAULT_MS = 5_000;
const IDLE_LIMIT = 'idle_in_transaction_session_timeout';
// Error codes of PostgreSQL.
const READ_ONLY = '25006';
const FAILED_TRANSACTION = '25P02';
const IDLE_TOO_LONG = '25P03';
const NOT_PERMITTED = '42501';
const LOCK_TIMEOUT = '55P03';

type Row = Record<string, unknown>;
/** Pools and clients of `pg` are event emitters. Others need not be. */
type Emitter = Partial<Pick<NodeJS.EventEmitter, 'on' | 'off'>>;
const watched = new WeakSet();

/**
 * Makes this process the owner in the database. Call it before the first read. From then on, no
 * former owner can commit a fenced transaction. Throws `Lost` if there is a newer owner, and
 * FENCE_BLOCKED if a transaction that it cannot terminate holds the fence.
 */
export async function register<C extends Client>(
  pool: Pool<C>,
  guard: Guard,
  options: RegisterOptions = {},
): Promise<void> {
  refuseUpcoming(guard);
  const timeout = milliseconds(options, 'timeout', guard);
  await borrow(pool, guard, async (client) => {
    if (await storeToken(client, guard, timeout)) return;
    const refusal = await terminateFormerOwners(client, guard);
    if (!refusal && (await storeToken(client, guard, timeout))) return;
    const pids = (await blockers(client, guard, timeout)).join(', ');
    const why = refusal
      ? ` This role lacks permission to terminate them: ${describe(refusal)}`
      : '';
    const text = `the fence of ${guard.toString()} is locked by the PostgreSQL backends [${pids}].`;
    throw new BatonError('FENCE_BLOCKED', text + why, refusal && { cause: refusal });
  });
}

/**
 * Runs `work` in a transaction, and resolves only if that is committed under the guard's token.
 * Throws `Lost` if another process owns the partition, and NOT_COMMITTED if `work` has caught an SQL
 * error, has rolled back, or has lost its connection.
 */
export async function fenced<C extends Client, T>(
  pool: Pool<C>,
  guard: Guard,
  work: (client: C) => Promise<T>,
  options: FenceOptions = {},
): Promise<T> {
  refuseUpcoming(guard);
  const idleTimeout = milliseconds(options, 'idleTimeout', guard);
  return borrow(pool, guard, async (client) => {
    await client.query('begin');
    const { id, owns } = await lock(client, guard, idleTimeout);
    if (!owns) throw notOwner(guard);
    const { result, ends } = await runWork(client, guard, work);
    const open = await first(client, 'select txid_current_if_assigned()::text as id').catch(
      (error: unknown) => {
        if (codeOf(error) !== FAILED_TRANSACTION) throw error;
        throw notCommitted(guard, 'a statement failed and its error was caught');
      },
    );
    if (open['id'] === id) {
      await client.query('commit');
      return result;
    }
    // `work` has ended the transaction itself. That is fine if it has committed and then stopped.
    await client.query('rollback');
    const { status } = await first(client, `select txid_status(${String(id)}) as status`);
    if (status !== 'committed') throw notCommitted(guard, 'the transaction was rolled back');
    if (open['id'] !== null || ends > 1) throw afterTheEnd(guard);
    return result;
  });
}

/**
 * Fences a transaction that the caller has opened and will commit: no newer owner can register until
 * it ends. Throws `Lost` if another process owns the partition; the caller must then roll back.
 * Throws NOT_IN_TRANSACTION for a pool, or for a client without an open transaction.
 */
export async function fence(
  transaction: Transaction,
  guard: Guard,
  options: FenceOptions = {},
): Promise<void> {
  refuseUpcoming(guard);
  const idleTimeout = milliseconds(options, 'idleTimeout', guard);
  if (!hasMethods(transaction, 'query') && !hasMethods(transaction, 'execute')) {
    throw invalidSetting('fence requires a pg client or a Drizzle transaction');
  }
  // Drizzle does not listen to the client that it has borrowed.
  watch((transaction as { session?: { client?: object } }).session?.client ?? transaction, guard);
  const { id, owns } = await lock(transaction, guard, idleTimeout);
  const open = await first(transaction, 'select txid_current_if_assigned()::text as id');
  if (open['id'] !== id) {
    const text = 'fence needs an open transaction: outside one, its lock protects nothing';
    throw new BatonError('NOT_IN_TRANSACTION', text);
  }
  if (!owns) throw notOwner(guard);
}

/** Locks the row if it has the guard's token. Also returns the id of the transaction. */
async function lock(
  transaction: Transaction,
  guard: Guard,
  idleTimeout: number,
): Promise<{ id: unknown; owns: boolean }> {
  const { id, marked } = await first(
    transaction,
    `select txid_current()::text as id, set_config('${IDLE_LIMIT}', '${idleTimeout}', true),
      (select pg_try_advisory_xact_lock_shared(${marker(guard)}) from baton_fence
        where resource = ${resource(guard)} and token = ${guard.check()} for share) as marked`,
  );
  return { id, owns: typeof marked === 'boolean' };
}

/**
 * Counts how often `work` ends the transaction. After that, pg would commit each statement on its
 * own and without the fence, so a read-only transaction is opened at once.
 */
async function runWork<C extends Client, T>(
  client: C,
  guard: Guard,
  work: (client: C) => Promise<T>,
): Promise<{ result: T; ends: number }> {
  const { connection } = client as { connection?: Emitter };
  let ends = 0;
  const ready = ({ status }: { status: string }): void => {
    if (status !== 'I') return;
    ends += 1;
    // If this fails, so does the next statement.
    client.query('begin read only').catch(() => undefined);
  };
  connection?.on?.('readyForQuery', ready);
  let isOver = false;
  try {
    const result = await work(usableUntil(() => isOver, client, guard));
    return { result, ends };
  } catch (error) {
    throw ends > 0 && codeOf(error) === READ_ONLY ? afterTheEnd(guard, error) : error;
  } finally {
    isOver = true;
    connection?.off?.('readyForQuery', ready);
  }
}

/**
 * A branch of `Promise.all` can outlive the block. Its queries would run without the fence, or in
 * the transaction of whoever has borrowed the client next.
 */
function usableUntil<C extends Client>(isOver: () => boolean, client: C, guard: Guard): C {
  const query = (...args: Parameters<Client['query']>): ReturnType<Client['query']> => {
    if (!isOver()) return client.query(...args);
    const error = notCommitted(guard, 'a query was sent after its fenced block had ended');
    guard.warn(error.message);
    return Promise.reject(error);
  };
  return new Proxy(client, {
    get: (target, name) => (name === 'query' ? query : Reflect.get(target, name)),
  });
}

/** False if the row stays locked for `timeout`. */
async function storeToken(client: Client, guard: Guard, timeout: number): Promise<boolean> {
  const token = guard.check();
  try {
    // One round trip, so that the transaction is never idle without the limit.
    await client.query(`begin isolation level read committed;
      set local ${IDLE_LIMIT} = ${DEFAULT_MS}; set local lock_timeout = ${timeout}`);
    const stored = Number((await first(client, `select ${storedToken(guard)} as token`))['token']);
    if (stored > token) throw new Lost(`another process owns ${guard.toString()}`);
    if (stored < token) {
      await client.query(`select pg_try_advisory_xact_lock_shared(${marker(guard)})`);
      const { rowCount } = await client.query(
        `insert into baton_fence (resource, token) values (${resource(guard)}, ${token})
        on conflict (resource) do update set token = excluded.token
        where baton_fence.token <= excluded.token`,
      );
      if (rowCount !== 1) throw new Lost(`another process owns ${guard.toString()}`);
    }
    await client.query('commit');
    return true;
  } catch (error) {
    if (codeOf(error) !== LOCK_TIMEOUT) throw error;
    await client.query('rollback');
    return false;
  }
}

/** Does nothing if a newer owner has registered. Returns the error if it is not permitted. */
async function terminateFormerOwners(client: Client, guard: Guard): Promise<Error | undefined> {
  try {
    const terminated = await rows(
      client,
      `select pid, pg_terminate_backend(pid) from pg_locks
      where ${holdsMarker(guard)} and ${storedToken(guard)} < ${guard.check()}`,
    );
    if (terminated.length > 0) {
      const pids = terminated.map((row) => row['pid']).join(', ');
      guard.warn(
        `${guard.toString()}: terminated the PostgreSQL backends [${pids}] of previous owners`,
      );
    }
    return undefined;
  } catch (error) {
    if (codeOf(error) !== NOT_PERMITTED) throw error;
    return error as Error;
  }
}

/** The backends with the marker, or else those that have had a lock on the table for long enough. */
async function blockers(client: Client, guard: Guard, timeout: number): Promise<unknown[]> {
  const marked = await rows(client, `select pid from pg_locks where ${holdsMarker(guard)}`);
  const others = `select distinct pid from pg_locks join pg_stat_activity using (pid)
    where relation = 'baton_fence'::regclass and datname = current_database()
      and granted and mode <> 'AccessShareLock'
      and coalesce(xact_start < now() - interval '${timeout} ms', true)`;
  return (marked.length > 0 ? marked : await rows(client, others)).map((row) => row['pid']);
}

/** Lends a client to `use`, and rolls back if that fails. */
async function borrow<C extends Client, T>(
  pool: Pool<C>,
  guard: Guard,
  use: (client: C) => Promise<T>,
): Promise<T> {
  watch(pool, guard);
  const client = await pool.connect();
  // The pool does not listen to a borrowed client, and an `error` without a listener exits.
  let closedBy: unknown;
  let isReleased = false;
  const release = (isBroken: boolean): void => {
    if (!isReleased) client.release(isBroken);
    isReleased = true;
  };
  const closed = (error: unknown): void => {
    if (closedBy !== undefined) return;
    closedBy = error;
    guard.warn(`${guard.toString()}: its connection to PostgreSQL has closed: ${describe(error)}`);
    // At once, because `use` may be waiting for another client of the same pool.
    release(true);
  };
  (client as Emitter).on?.('error', closed);
  let isBroken = false;
  try {
    return await use(client);
  } catch (error) {
    const cause = closedBy;
    await client.query('rollback').catch(() => (isBroken = true));
    throw cause === undefined || error instanceof Lost ? error : disconnected(guard, cause, error);
  } finally {
    release(isBroken);
    (client as Emitter).off?.('error', closed);
  }
}

/** Logs the errors of a pool or client, which would otherwise exit the process. */
function watch(source: object, guard: Guard): void {
  if (watched.has(source)) return;
  watched.add(source);
  (source as Emitter).on?.('error', (error) => {
    guard.warn(`a connection to PostgreSQL has closed: ${describe(error)}`);
  });
}

/** pg tells a later query only that the client is unusable. The reason is in the `error` event. */
function disconnected(guard: Guard, cause: unknown, error: unknown): unknown {
  // A query that was running has the reason itself. If it was the commit, the outcome is unknown.
  if (error === cause || !describe(error).includes('not queryable')) return error;
  const hint = codeOf(cause) === IDLE_TOO_LONG ? ' (see idleTimeout)' : '';
  return notCommitted(guard, `the connection has closed: ${describe(cause)}${hint}`, cause);
}

function refuseUpcoming(guard: unknown): void {
  if (!(guard instanceof Upcoming)) return;
  const text = `${guard.toString()} is upcoming and has no token`;
  throw invalidSetting(`${text}: use the fence in the handler, not in \`prepare\``);
}

function notOwner(guard: Guard): Lost {
  return new Lost(`another process owns ${guard.toString()}, or \`register\` was not called`);
}

function notCommitted(guard: Guard, why: string, cause?: unknown): BatonError {
  const text = `the work on ${guard.toString()} is not committed: ${why}`;
  return new BatonError('NOT_COMMITTED', text, cause === undefined ? {} : { cause });
}

function afterTheEnd(guard: Guard, cause?: unknown): BatonError {
  return notCommitted(guard, 'it continued after its own commit or rollback', cause);
}

/** The only option of a call, as a setting of PostgreSQL, where 0 means no limit. */
function milliseconds(options: object, name: string, guard: Guard): number {
  const { [name]: value = DEFAULT_MS, ...unknown } = options as Row;
  for (const other of Object.keys(unknown))
    guard.warn(`the option ${other} is unknown and will be ignored`);
  if (typeof value !== 'number' || !(value > 0)) {
    throw invalidSetting(`${name} must be a positive number of milliseconds`);
  }
  return value > TIMER_MAX ? 0 : Math.ceil(value);
}

async function rows(transaction: Transaction, text: string): Promise<Row[]> {
  const result = await ('execute' in transaction
    ? transaction.execute(text)
    : transaction.query(text));
  return Array.isArray(result) ? (result as Row[]) : (result as { rows: Row[] }).rows;
}

async function first(transaction: Transaction, text: string): Promise<Row> {
  return (await rows(transaction, text))[0] ?? {};
}

// Pieces of SQL. Drizzle takes parameters only through its own template, so the name is a literal,
// in hexadecimal, which no character of it can escape.

function resource(guard: Guard): string {
  return `convert_from(decode('${Buffer.from(guard.resource).toString('hex')}', 'hex'), 'UTF8')`;
}

function storedToken(guard: Guard): string {
  return `coalesce((select token from baton_fence where resource = ${resource(guard)}), -1)`;
}

/** The key of the advisory lock. The libraries of all languages use the same. */
function marker(guard: Guard): string {
  return `hashtextextended(${resource(guard)}, 'baton_fence'::regclass::oid::bigint)`;
}

/** A condition on `pg_locks`. */
function holdsMarker(guard: Guard): string {
  return `locktype = 'advisory' and objsubid = 1 and pid <> pg_backend_pid()
    and database = (select oid from pg_database where datname = current_database())
    and ((classid::bigint << 32) | objid::bigint) = ${marker(guard)}`;
}
