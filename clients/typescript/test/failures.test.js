// Backoff and readiness. The scenarios test them against a server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nextPause, RETRY_MAX, withJitter } from '../dist/pauses.js';
import { FAILURE_RETENTION, Readiness } from '../dist/readiness.js';

test('pauses double up to 10 s, and jitter only shortens them', () => {
  let pause = 0;
  for (const seconds of [1, 2, 4, 8, 10, 10]) {
    pause = nextPause(pause, RETRY_MAX);
    assert.equal(pause, seconds * 1_000);
    const delays = Array.from({ length: 100 }, () => withJitter(pause));
    assert.ok(delays.every((delay) => delay >= 0.8 * pause && delay <= pause));
    assert.ok(new Set(delays).size > 1);
  }
});

test('a failure of prepare counts only without a state, and expires', () => {
  const readiness = new Readiness();
  const call = (hasSucceeded) => {
    const ending = new AbortController();
    readiness.beginCall();
    readiness.endCall(ending.signal, hasSucceeded, 0);
    return ending;
  };
  const state = call(true);
  call(false);
  assert.equal(readiness.isInDoubt(0), false);
  state.abort();
  assert.equal(readiness.isInDoubt(FAILURE_RETENTION - 1), true);
  assert.equal(readiness.isInDoubt(FAILURE_RETENTION), false);
  readiness.beginCall();
  assert.equal(readiness.isInDoubt(FAILURE_RETENTION), true);
});
