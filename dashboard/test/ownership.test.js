// Unit tests of the replay of a group's history. `npm test` compiles the sources to `build/` first.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { suggest } from '../build/format.js';
import { listChanges } from '../build/keys.js';
import {
  buildEpisodes,
  buildLanes,
  causeOfSegment,
  foldLanes,
  pauses,
} from '../build/ownership.js';

const SESSION = 15_000;
const group = (members = [], type = 'consumer', stuck_because = []) => ({
  type,
  members,
  state: 'stable',
  stuck_because,
});
const owner = (partition, owner, state = 'assigned') => ({
  topic: 't',
  partition,
  owner,
  state,
  token: 1,
});
const member = (member_id, silence = 0) => ({ member_id, since_heartbeat_ms: silence });
const record = (at_ms, kind, member_id, moved = []) => ({
  revision: at_ms,
  at_ms,
  kind,
  cause: `${member_id} ${kind}`,
  member_id,
  took_ms: null,
  moved: moved.map(([partition, from, to]) => ({ topic: 't', partition, from, to })),
});
const replay = (view, owners, records, readAt) => buildLanes({ view, owners, records, readAt });
const segments = (lane) => lane.segments.map((s) => [s.from, s.kind, s.member]);

test('a partition is revoked, released and assigned', () => {
  const records = [
    record(1_000, 'joined', 'ann'),
    record(1_000, 'moved', 'ann', [
      [0, null, 'ann'],
      [1, null, 'ann'],
    ]),
    record(5_000, 'revoking', 'ann'),
    record(5_100, 'moved', 'ann', [[1, 'ann', null]]),
    record(5_200, 'moved', 'ben', [[1, null, 'ben']]),
  ];
  const lanes = replay(group([member('ann')]), [owner(0, 'ann'), owner(1, 'ben')], records, 9_000);
  assert.deepEqual(segments(lanes[0]), [[1_000, 'owned', 'ann']]);
  assert.deepEqual(segments(lanes[1]), [
    [1_000, 'owned', 'ann'],
    [5_000, 'revoking', 'ann'],
    [5_100, 'unowned', null],
    [5_200, 'owned', 'ben'],
  ]);
  assert.deepEqual([...pauses(lanes[1], 9_000)], [{ from: 5_100, to: 5_200 }]);
});

test('the record of a removal tells how long the member was silent', () => {
  const records = [
    record(1_000, 'moved', 'ann', [[0, null, 'ann']]),
    { ...record(100_000, 'expired', 'ann'), silent_ms: 45_000 },
  ];
  const [lane] = replay(group(), [owner(0, null, 'free')], records, 100_500);
  assert.deepEqual(segments(lane), [
    [1_000, 'owned', 'ann'],
    [55_000, 'silent', 'ann'],
    [100_000, 'unowned', null],
  ]);
});

test('a removed member is not taken for the owner of what others get next', () => {
  const records = [
    record(100_000, 'expired', 'ann'),
    record(100_050, 'moved', 'ben', [
      [0, null, 'ben'],
      [1, null, 'ben'],
    ]),
    record(100_050, 'stable', null),
  ];
  const lanes = replay(
    group([member('ben')]),
    [owner(0, 'ben'), owner(1, 'ben')],
    records,
    200_000,
  );
  assert.deepEqual(segments(lanes[0]), [
    [100_000, 'unowned', null],
    [100_050, 'owned', 'ben'],
  ]);
  const folded = foldLanes(lanes);
  assert.deepEqual(
    folded.map((l) => l.partitions),
    [[0, 1]],
  );
  const [episode] = buildEpisodes(records, lanes, 200_000);
  assert.deepEqual([episode.pause, episode.moved, episode.done], [50, 2, true]);
});

test('the present comes from the description of the group', () => {
  // The coordinator says which members are silent: ann is to keep the partition.
  const owned = [{ topic: 't', partitions: [0] }];
  const members = [{ ...member('ann', 9_000), assigned: owned, target: owned }, member('ben')];
  const stuck = [0, 1].map((partition) => ({
    member_id: partition ? 'ben' : 'ann',
    topic: 't',
    partition,
  }));
  const owners = [
    owner(0, 'ann'),
    owner(1, 'ben', 'pending_revocation'),
    owner(2, null, 'free'),
    owner(3, 'cem', 'held'),
  ];
  const lanes = replay(
    group(members, 'consumer', stuck),
    owners,
    [record(40_000, 'revoking', 'ben')],
    50_000,
  );
  assert.deepEqual(
    lanes.map((l) => l.segments.at(-1)).map((s) => [s.from, s.kind]),
    [
      [41_000, 'silent'],
      [40_000, 'revoking'],
      [40_000, 'unowned'],
      [40_000, 'unowned'],
    ],
  );
});

test('a classic rebalance stalls all partitions only with an eager assignor', () => {
  const records = [
    record(1_000, 'assigned', 'ann'),
    record(8_000, 'rebalance', null),
    record(9_500, 'assigned', 'ann'),
  ];
  const withAssignor = (protocol) => {
    const view = { ...group([member('ann')], 'classic'), protocol };
    return segments(replay(view, [owner(0, 'ann')], records, 20_000)[0]);
  };
  assert.deepEqual(withAssignor('cooperative-sticky'), [
    [1_000, 'unknown', null],
    [9_500, 'owned', 'ann'],
  ]);
  assert.deepEqual(withAssignor('range'), [
    [1_000, 'unknown', null],
    [8_000, 'unowned', null],
    [9_500, 'owned', 'ann'],
  ]);
});

test('only the partitions of a silent member count as stalled', () => {
  const records = [
    record(1_000, 'joined', 'ann'),
    record(1_000, 'moved', 'ann', [[0, null, 'ann']]),
    record(1_000, 'moved', 'ben', [[1, null, 'ben']]),
    record(1_000, 'stable', null),
    { ...record(30_000, 'expired', 'ann'), silent_ms: SESSION },
    record(30_010, 'moved', 'ben', [[1, 'ben', null]]),
    record(30_020, 'moved', 'eve', [
      [0, null, 'eve'],
      [1, null, 'eve'],
    ]),
    record(30_020, 'stable', null),
  ];
  const owners = [owner(0, 'eve'), owner(1, 'eve')];
  const lanes = replay(group([member('eve')]), owners, records, 31_000);
  const [last] = buildEpisodes(records, lanes, 31_000);
  assert.deepEqual([last.moved, last.stalled], [2, 1]);
});

test('a key is identified by its name, not by its number', () => {
  const keyed = (item, key) => ({ ...item, topic: '@keys', key });
  const move = (at, key, partition, from, to) => ({
    ...record(at, 'moved', from ?? to),
    moved: [keyed({ partition, from, to }, key)],
  });
  const records = [
    move(1_000, 'old', 0, null, 'ann'),
    move(2_000, 'old', 0, 'ann', null),
    { ...record(3_000, 'keys', null), keys: ['new'] },
    move(3_000, 'new', 0, null, 'ben'),
    { ...record(8_000, 'keys', null), keys: ['old'] },
    move(8_100, 'old', 1, null, 'ben'),
  ];
  const owners = [keyed(owner(0, 'ben'), 'new'), keyed(owner(1, 'ben'), 'old')];
  const [first, second] = replay(group(), owners, records, 9_000);
  assert.deepEqual([first.keys, segments(first)], [['new'], [[3_000, 'owned', 'ben']]]);
  // The key was not stalled while it did not exist.
  assert.deepEqual([...pauses(second, 9_000)], [{ from: 8_000, to: 8_100 }]);
});

test('a takeover ends the ownership, without a session of silence', () => {
  const records = [
    record(1_000, 'moved', 'ann', [[0, null, 'ann']]),
    record(60_000, 'takeover', 'ann'),
    record(60_010, 'moved', 'ben', [[0, null, 'ben']]),
  ];
  const [lane] = replay(group(), [owner(0, 'ben')], records, 61_000);
  assert.deepEqual([...pauses(lane, 61_000)], [{ from: 60_000, to: 60_010 }]);
});

test('a preparation ends with its move, cold or cancelled, or lasts until now', () => {
  const plan = (at, kind, ...partitions) => ({
    ...record(at, kind, 'ben'),
    planned: partitions.map((partition) => ({ topic: 't', partition, from: 'ann', to: 'ben' })),
  });
  const records = [
    plan(2_000, 'preparing', 0, 1, 2, 3),
    record(2_000, 'stable', null),
    plan(3_000, 'cold', 1),
    record(4_000, 'joined', 'eve'),
    record(5_000, 'moved', 'ben', [[0, 'ann', 'ben']]),
  ];
  const upcoming = [
    { topic: 't', partition: 3, standby: false, state: 'preparing' },
    { topic: 't', partition: 4, standby: true, state: 'preparing' },
  ];
  const owners = [owner(0, 'ben'), ...[1, 2, 3, 4].map((p) => owner(p, 'ann'))];
  const view = group([{ ...member('ben'), upcoming }]);
  const lanes = replay(view, owners, records, 9_000);
  assert.deepEqual(
    lanes.map((lane) => lane.preparations.flatMap((p) => [p.from, p.to, p.isCold])),
    [
      [2_000, 5_000, false],
      [2_000, 3_000, true],
      [2_000, 4_000, false],
      [2_000, Infinity, false],
      [],
    ],
  );
  assert.equal(foldLanes(lanes).length, 5);
  const counts = buildEpisodes(records, lanes, 9_000).map((e) => [e.planned, e.cold]);
  assert.deepEqual(counts, [
    [0, 1],
    [4, 0],
  ]);
});

test('a suspended key is not stalled', () => {
  const key = { topic: '@keys', partition: 0, key: 'acme' };
  const records = [
    { ...record(1_000, 'keys_suspended', null), keys: ['acme'] },
    { ...record(1_100, 'moved', 'ann'), moved: [{ ...key, from: 'ann', to: null }] },
    { ...record(8_000, 'keys_resumed', null), keys: ['acme'] },
  ];
  const free = [{ ...key, owner: null, state: 'free' }];
  const stalls = (view, records) => [...pauses(replay(view, free, records, 9_000)[0], 9_000)];
  assert.deepEqual(stalls(group(), records), [{ from: 8_000, to: 9_000 }]);
  assert.deepEqual(
    stalls(
      { ...group(), health: { suspended: [{ ...key, at_ms: 1_000 }], suspended_count: 1 } },
      [],
    ),
    [],
  );
});

test('a key’s history shows its owner’s removal, and what may have affected it', () => {
  const records = [
    { ...record(1, 'moved', 'ann'), moved: [{ key: 'acme', from: null, to: 'ann' }] },
    record(2, 'left', 'ben'),
    record(3, 'left', 'ann'),
    { ...record(4, 'moved', 'eve'), incomplete: true },
  ];
  assert.deepEqual(
    listChanges('acme', records).map((c) => c.text),
    ['unknown whether this affected the key: eve moved', 'ann left', 'granted to ann'],
  );
});

test('a suggested command quotes names', () => {
  assert.equal(suggest('keys resume', '-g', "$(a)'s"), "baton keys resume -- -g '$(a)'\\''s'");
});

test('a rejoin in a stable group does not absorb the next rebalance', () => {
  const records = [
    record(1_000, 'rejoined', 'ann'),
    record(1_000, 'moved', 'ann', [[0, null, 'ann']]),
    record(9_000, 'joined', 'ben'),
    record(9_100, 'rejoined', 'ann'),
  ];
  const episodes = buildEpisodes(records, [], 10_000).map((e) => [e.at, e.records.length, e.done]);
  assert.deepEqual(episodes, [
    [9_000, 2, false],
    [1_000, 2, true],
  ]);
});

test('a change has its own time, even if no `stable` record has ended the one before', () => {
  const records = [
    record(1_000, 'paused', null),
    record(1_500, 'resumed', null),
    record(2_000, 'joined', 'ben'),
    record(600_000, 'removed', 'ann'),
    record(615_000, 'moved', 'ben', [[0, null, 'ben']]),
  ];
  const starts = buildEpisodes(records, [], 700_000).map((e) => e.at);
  assert.deepEqual(starts, [600_000, 2_000, 1_500, 1_000]);
  const causes = [615_000, 610_000].map((from) => causeOfSegment({ from }, records));
  assert.deepEqual(causes, ['ann removed', undefined]);
});
