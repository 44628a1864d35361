// Unit tests of the drawing of load. `npm test` compiles the sources to `build/` first.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { axisEnd, buildBars, buildMarks } from '../build/load.js';

const key = (key, member_id, load) => ({ topic: '@keys', key, member_id, load, share: load / 100 });
const member = (member_id, load, partitions) => ({ member_id, load, partitions });

test('a bar names the large keys of its member, and sums up the others', () => {
  const bars = buildBars({
    members: [member('ann', 100, 4), member('ben', 50, 1), member('cem', 0, 2), member('d', 0, 0)],
    largest: [key('acme', 'ann', 75), key('bolt', 'ben', 50), key('thin', 'ann', 0.5)],
  });
  assert.deepEqual(
    bars.map((b) => b.pieces.map((p) => `${p.name} ${p.load} ${p.fraction}`)),
    [['acme 75 0.75', '3 other keys 25 0.25'], ['bolt 50 1'], ['2 keys 0 1'], []],
  );
});

test('moves by load of the last 15 minutes share a mark if they were decided together', () => {
  const record = (at_ms, kind, cause, moves) => ({ at_ms, kind, cause, planned: Array(moves) });
  const records = [
    record(99_999, 'load', 'too old', 1),
    record(500_000, 'load', 'a', 1),
    record(500_000, 'load', 'b and c', 2),
    record(500_000, 'preparing', 'another kind', 3),
    record(520_000, 'load', 'd', 1),
  ];
  assert.deepEqual(buildMarks(records, 1_000_000), [
    { at: 500_000, moves: 3, causes: ['a', 'b and c'] },
    { at: 520_000, moves: 1, causes: ['d'] },
  ]);
});

test('an axis has room for the even share and for the largest one', () => {
  assert.deepEqual([[], [0.2], [1, 2.1]].map(axisEnd), [1.5, 1.5, 2.5]);
});
