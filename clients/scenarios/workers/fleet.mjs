// The fleet of ../README.md.
import { existsSync } from 'node:fs';
import { Member, sleep } from 'baton-client';

async function work(group, member, guard) {
  console.log(`start ${group}`);
  for (;;) {
    const before = Date.now();
    const token = guard.check();
    console.log(`use ${group} ${member} ${guard.key} ${token} ${before} ${Date.now()}`);
    const floods = group.startsWith('writer') && existsSync('flood');
    if (floods) {
      await guard.commit(1).then(
        () => console.log(`commit ${group}`),
        () => undefined,
      );
    }
    if (!(await sleep(floods ? 0 : 500, guard.signal))) return;
  }
}

for (const [member, group] of process.env.FLEET.split(' ').entries()) {
  new Member((guard) => work(group, member, guard), { group, keys: true });
}
setInterval(() => undefined, 60_000);
