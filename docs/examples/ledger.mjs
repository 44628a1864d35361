import pg from 'pg';
import { run, sleep } from 'baton-client';
import { fenced, register } from 'baton-client/postgres';

const READ = 'select id, amount from entry where tenant = $1 and id > $2 order by id';
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 10 });
pool.on('error', (error) => console.error('idle connection closed:', error.message));

async function catchUp(key, state) {
  for (const { id, amount } of (await pool.query(READ, [key, state.last])).rows) {
    Object.assign(state, { last: id, balance: state.balance + amount });
  }
  return state;
}

await run(
  async (tenant, state) => {
    await register(pool, tenant); // locks out the previous owner
    await catchUp(tenant.key, state); // fast: only what was written during `prepare`
    while (await sleep(1000, tenant.signal)) {
      await fenced(pool, tenant, (db) =>
        db.query('insert into entry (tenant, amount) values ($1, 1)', [tenant.key]),
      );
      console.log(`balance of ${tenant.key} is ${++state.balance}`);
    }
  },
  { group: 'ledger', keys: true, prepare: ({ key }) => catchUp(key, { last: 0, balance: 0 }) },
);
await pool.end();
