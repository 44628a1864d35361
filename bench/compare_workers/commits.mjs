// The worker that ../compare_libraries.py describes.
import { existsSync, readFileSync } from 'node:fs';
import { Member, sleep } from '../../clients/typescript/dist/index.js';

async function work(guard) {
  console.log('start');
  while (!existsSync('turns')) await sleep(50, guard.signal);
  let offset = 0;
  for (const turn of readFileSync('turns', 'utf8').trim().split('\n')) {
    const [beginning, end] = turn.split(' ').map(Number);
    await sleep(Math.max(beginning - Date.now(), 0), guard.signal);
    let line = `turn ${beginning}`;
    while (Date.now() < end) {
      const began = performance.now();
      await guard.commit(++offset);
      line += ` ${Math.round((performance.now() - began) * 1000)}`;
    }
    console.log(line);
  }
  while (await sleep(60_000, guard.signal));
}

for (const group of process.env.GROUPS.split(' ')) new Member(work, { group, keys: true });
setInterval(() => undefined, 60_000);
