import pg from 'pg';
import { run, sleep } from 'baton-client';
import { fenced, register } from 'baton-client/postgres';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 10 });
pool.on('error', (error) => console.error('idle connection closed:', error.message));
await run(
  async (tenant) => {
    const name = tenant.key;
    await register(pool, tenant); // locks out the previous owner
    while (await sleep(1000, tenant.signal)) {
      const invoices = await fenced(pool, tenant, async (db) => {
        const { rows } = await db.query('select invoices from account where name = $1', [name]);
        const sum = rows[0].invoices + 1;
        await db.query('update account set invoices = $1 where name = $2', [sum, name]);
        return sum;
      });
      console.log(name, 'has', invoices, 'invoices');
    }
  },
  { group: 'billing', keys: true },
);
await pool.end();
