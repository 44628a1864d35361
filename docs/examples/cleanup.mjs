import { singleton, sleep } from 'baton-client';

await singleton(async (job) => {
  while (await sleep(1000, job.signal)) console.log('cleaning up with token', job.check());
}, 'cleanup');
