// Replays the recorded steps of the Rust state machine.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { Machine } from '../dist/machine.js';

// The coordinator is plain, accepts statements about partitions, or also asks for preparations,
// sends values, or sends differences. The last file has every error in every state.
const files = [
  'member',
  'member-partitions',
  'member-upcoming',
  'member-values',
  'member-differences',
  'member-errors',
];
const walks = files.flatMap((name) => {
  const file = new URL(`../../vectors/${name}.jsonl.gz`, import.meta.url);
  const lines = gunzipSync(readFileSync(file)).toString().trim().split('\n');
  return lines.map((line) => ({ name, ...JSON.parse(line) }));
});
const ms = (ns) => ns / 1e6;

/** An effect of the vectors with its times in milliseconds. */
function effect([kind, ...rest]) {
  if (kind === 'lease') return [kind, ms(rest[0])];
  if (kind === 'lose') return [kind, rest[0], rest[1], ms(rest[2])];
  if (kind === 'cap') return [kind, rest[0], ms(rest[1])];
  return [kind, ...rest];
}

/** A heartbeat without the fields that have their default. */
function tidy(heartbeat) {
  if (typeof heartbeat !== 'object' || heartbeat === null) return heartbeat ?? null;
  const body = { predecessor_dead: false, wait_ms: 0, ...heartbeat.body };
  const given = Object.entries(body).filter(([, value]) => value != null);
  return { ...heartbeat, body: Object.fromEntries(given) };
}

function carryOut(machine, step) {
  const now = ms(step.now ?? 0);
  switch (step.do) {
    case 'tick':
      return void machine.tick(now);
    case 'heartbeat':
      return machine.nextHeartbeat(now);
    case 'response':
      return void machine.handleResponse(step.ticket, step.outcome, now);
    case 'finished':
      return void machine.callbackFinished(step.callback, step.granted, now);
    case 'give_up':
      return machine.giveUp(step.granted, step.reason, step.ended, now);
    case 'prepared':
      return void machine.prepared(step.preparation, step.error ?? undefined, now);
    case 'hand_over':
      return void machine.handOver(step.can_work_ms, step.finish_ms, now);
    default:
      if (step.can_work_ms === undefined) machine.leave();
      else machine.leaveWithin(step.can_work_ms, now);
  }
}

for (const walk of walks) {
  test(`the steps of ${walk.name} ${walk.seed} are equal`, () => {
    let draws = walk.random.map(BigInt);
    const machine = new Machine(walk.config, () => draws.shift());
    for (const [number, step] of walk.steps.entries()) {
      draws = step.random.map(BigInt);
      const got = {
        sent: tidy(carryOut(machine, step)),
        effects: machine.takeEffects(),
        wakeup: machine.nextWakeup(),
        canLeave: machine.canLeave(),
        draws: draws.length,
      };
      const grants = got.effects.flatMap(([kind, items]) => (kind === 'grant' ? items : []));
      got.values = grants.flatMap(
        (granted) => machine.assignment.describeKey(granted)?.value ?? [],
      );
      const wanted = {
        values: step.values ?? [],
        sent: tidy(step.returns),
        effects: step.effects.map(effect),
        wakeup: step.wakeup === null ? Infinity : ms(step.wakeup),
        canLeave: step.can_leave,
        draws: 0,
      };
      assert.deepEqual(got, wanted, `step ${number}: ${step.do}`);
    }
  });
}
