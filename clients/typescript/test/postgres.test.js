// What is specific to pg and Drizzle in the fence, with a real PostgreSQL.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import { Lost } from '../dist/index.js';
import { fence, fenced, register, TABLE } from '../dist/postgres.js';
import { TestGuard } from '../dist/testing.js';
import { lacks, until } from './server.js';

const skip = lacks('BATON_POSTGRES');
const schema = `fence_${process.pid}`;
const settings = {
  connectionString: process.env.BATON_POSTGRES,
  options: `-c search_path=${schema}`,
};
const pool = new pg.Pool(settings);
const WRITE = 'insert into ledger default values';
const written = async () => (await pool.query('select from ledger')).rowCount;
const pidOf = async (db) => (await db.query('select pg_backend_pid() as pid')).rows[0].pid;
const closed = (pid) =>
  until(
    async () => !(await pool.query('select from pg_stat_activity where pid = $1', [pid])).rowCount,
  );
const guard = (token, partition = 0) => new TestGuard({ token, partition, group: "it's \\ $1 ü" });
const owner = guard(5);

before(async () => {
  if (!skip) await pool.query(`create schema ${schema}; ${TABLE}; create table ledger ()`);
});
beforeEach(async () => {
  if (skip) return;
  await pool.query('truncate baton_fence, ledger');
  await register(pool, owner);
});
after(async () => {
  if (!skip) await pool.query(`drop schema ${schema} cascade`);
  await pool.end();
});

/** A client in a transaction that holds the fence. */
async function holding(t, holder) {
  const client = await pool.connect();
  t.after(() => client.release(true));
  await client.query('begin');
  await fence(client, holder, { idleTimeout: Infinity });
  return client;
}

test('a former owner cannot commit, nor one that has not registered', { skip }, async () => {
  const { rows } = await pool.query('select resource from baton_fence');
  assert.deepEqual(rows, [{ resource: owner.resource }]);
  await assert.rejects(fenced(pool, guard(6), assert.fail), /register/);
  await register(pool, guard(6));
  await assert.rejects(register(pool, owner), Lost);
  await assert.rejects(fenced(pool, owner, assert.fail), Lost);
});

// `?` catches the error of a statement.
for (const [statements, result, rows] of [
  [[WRITE, 'savepoint a', '?select 1/0', 'rollback to a', WRITE], 'done', 2],
  [[WRITE, 'commit'], 'done', 1],
  [[WRITE, 'commit', 'select 1'], 'done', 1],
  [[WRITE, 'commit', WRITE], 'NOT_COMMITTED', 1],
  [[WRITE, 'commit', `?${WRITE}`], 'NOT_COMMITTED', 1],
  [[WRITE, 'commit', 'begin', WRITE, 'commit'], 'NOT_COMMITTED', 1],
  [[WRITE, 'commit and chain', WRITE], 'NOT_COMMITTED', 1],
  [[WRITE, 'rollback', WRITE], 'NOT_COMMITTED', 0],
  [[WRITE, '?select 1/0', 'commit'], 'NOT_COMMITTED', 0],
]) {
  test(`${statements.join('; ').replaceAll(WRITE, 'write')}: ${result}`, { skip }, async () => {
    const work = async (db) => {
      for (const text of statements) {
        await (text[0] === '?' ? db.query(text.slice(1)).catch(() => undefined) : db.query(text));
      }
      return 'done';
    };
    assert.equal(await fenced(pool, owner, work).catch((error) => error.code), result);
    assert.equal(await written(), rows);
    // The pool has its connection back in a usable state.
    await pool.query(WRITE);
    assert.equal(await written(), rows + 1);
  });
}

test('an idle transaction fails its call, and names the limit', { skip }, async () => {
  const work = async (db) => {
    const ended = new Promise((resolve) => db.once('end', resolve));
    await db.query(WRITE);
    await ended;
  };
  const expected = { code: 'NOT_COMMITTED', message: /idleTimeout/ };
  await assert.rejects(fenced(pool, owner, work, { idleTimeout: 1_000 }), expected);
  assert.equal(await written(), 0);
});

test('fence refuses whatever has no open transaction', { skip }, async (t) => {
  const client = await pool.connect();
  t.after(() => client.release());
  for (const outside of [pool, client, drizzle(pool)]) {
    await assert.rejects(fence(outside, owner), { code: 'NOT_IN_TRANSACTION' });
  }
});

test('a transaction of Drizzle is fenced, and its end does not exit', { skip }, async () => {
  const db = drizzle(pool);
  const write = (holder, meanwhile) =>
    db.transaction(async (tx) => {
      await fence(tx, holder, { idleTimeout: Infinity });
      await tx.execute(WRITE);
      await meanwhile?.((await tx.execute('select pg_backend_pid() as pid')).rows[0].pid);
    });
  await write(owner);
  const takeOver = (pid) => register(pool, guard(6), { timeout: 200 }).then(() => closed(pid));
  await assert.rejects(write(owner, takeOver), /rollback/);
  await assert.rejects(write(owner), Lost);
  await write(guard(6));
  assert.equal(await written(), 2);
});

test('register terminates only former owners of its partition', { skip }, async (t) => {
  await register(pool, guard(5, 1));
  const [same, other] = [await holding(t, owner), await holding(t, guard(5, 1))];
  await register(pool, owner, { timeout: 200 });
  await assert.rejects(register(pool, guard(4), { timeout: 200 }), Lost);
  const pid = await pidOf(same);
  await register(pool, guard(6), { timeout: 200 });
  await closed(pid);
  await other.query('commit');
});

test('register names a backend that has no marker', { skip }, async (t) => {
  const client = await pool.connect();
  t.after(() => client.release(true));
  await client.query('begin; select from baton_fence for share');
  const expected = { code: 'FENCE_BLOCKED', message: new RegExp(`\\[${await pidOf(client)}\\]`) };
  await assert.rejects(register(pool, guard(6), { timeout: 200 }), expected);
});

test('register names a backend that it may not terminate', { skip }, async (t) => {
  await pool.query(`create role ${schema}; grant usage on schema ${schema} to ${schema};
    grant all on baton_fence to ${schema}`);
  const weak = new pg.Pool({ ...settings, options: `${settings.options} -c role=${schema}` });
  const client = await holding(t, owner);
  const message = new RegExp(`\\[${await pidOf(client)}\\].*lacks permission to terminate`);
  await assert.rejects(register(weak, guard(6), { timeout: 200 }), {
    code: 'FENCE_BLOCKED',
    message,
  });
  await Promise.all([weak.end(), client.query('commit')]);
  await pool.query(`drop owned by ${schema}; drop role ${schema}`);
});

test('a query that outlives its block is refused', { skip }, async () => {
  for (const end of [() => 'done', () => assert.fail('another branch')]) {
    let kept;
    await fenced(pool, owner, async (db) => end((kept = db))).catch(() => undefined);
    await assert.rejects(kept.query(WRITE), { code: 'NOT_COMMITTED' });
  }
  assert.equal(await written(), 0);
});

test('a block that waits for its own pool fails instead of hanging', { skip }, async (t) => {
  const small = new pg.Pool({ ...settings, max: 1 });
  t.after(() => small.end());
  const work = async (db) => {
    await small.query('select 1');
    await db.query(WRITE);
  };
  await assert.rejects(fenced(small, owner, work, { idleTimeout: 2_000 }), /idleTimeout/);
  assert.equal(await written(), 0);
});
