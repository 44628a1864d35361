// Reports of loading and failing partitions. The scenarios test them against a server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { shortenError, Stalls } from '../dist/stalls.js';

const accepted = () => Object.assign(new Stalls(true), { isAccepted: true });
const report = (stalls, now = 0, hasGrant = true) => stalls.report(() => hasGrant, now);

test('a report is bounded and lists failures first', () => {
  const stalls = accepted();
  for (let n = 0; n < 10_200; n++) stalls.noteGrant(['t', n, 1]);
  for (let n = 10_000; n < 10_200; n++) {
    const error = shortenError(`${n} \ud800${'é'.repeat(200)}`);
    stalls.noteCall({ kind: 'failure', granted: ['t', n, 1], error, ran: 0 }, 0);
  }
  const entries = report(stalls);
  const sizes = entries.map(({ partitions }) => partitions.length);
  assert.deepEqual(sizes.slice(97), [1, 102, 9_800]);
  assert.equal(entries[0].error, `10000 \ufffd${'é'.repeat(123)}`);
  assert.equal(entries[99].error, undefined);
});

test('a failure outlasts its grant until a call has run long enough', () => {
  const stalls = accepted();
  stalls.noteCall({ kind: 'failure', granted: ['t', 0, 1], error: 'down', ran: 20_000 }, 0);
  assert.equal(report(stalls, 0, false), undefined);
  stalls.noteGrant(['t', 0, 2]);
  stalls.noteCall({ kind: 'start', granted: ['t', 0, 2] }, 0);
  stalls.noteCall({ kind: 'success', granted: ['t', 0, 1] }, 0);
  assert.equal(report(stalls, 39_999)[0].error, 'down');
  assert.equal(report(stalls, 40_000), undefined);
});

test('a warm grant is not loading', () => {
  const stalls = accepted();
  stalls.notePrepared(['t', 0, 7]);
  for (const n of [0, 1]) stalls.endPreparations([['t', n, 7]], true);
  assert.deepEqual([stalls.noteGrant(['t', 0, 1]), stalls.noteGrant(['t', 1, 1])], [false, true]);
});

test('only the first failure causes a heartbeat', () => {
  const stalls = accepted();
  for (const now of [1_000, 2_000]) {
    stalls.noteCall({ kind: 'failure', granted: ['t', 0, 1], error: 'down', ran: 0 }, now);
    assert.equal(stalls.takeDue(now), now === 1_000);
  }
});
