// The worker that ../key_changes_groups.py describes.
import { Member, sleep } from '../../clients/typescript/dist/index.js';

async function work(guard) {
  console.log('+');
  while (await sleep(86_400_000, guard.signal));
  console.log('-');
}

new Member(work, { group: process.env.GROUP, keys: true });
setInterval(() => undefined, 60_000);
