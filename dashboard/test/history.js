// The replay of real histories, compared with the assignment that the group had at each revision.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { buildLanes, joinRecords } from '../build/ownership.js';
import { Member, request, tenants, until } from './cluster.js';

/** Changes a group's keys and members, and returns its assignment after each step. */
async function play(url, group, size) {
  const call = (method, rest, body) => request(url, method, `/v1/groups/${group}${rest}`, body);
  const [keys, live, moments] = [tenants(size), new Set(), []];
  // One read returns at most 100,000 moves, so this follows the history as an open page does.
  const records = [];
  let since = 0;
  const follow = async () => {
    const history = await call('GET', `/history?since=${since}`);
    records.push(...history.records);
    since = history.next;
    return since;
  };
  const note = async () => {
    const next = await follow();
    if (next === moments.at(-1)?.next) return;
    const { partitions } = await call('GET', '/assignment');
    if (next === (await follow())) moments.push({ next, partitions });
  };
  const settle = async () => {
    await note();
    await until(async () => {
      for (const m of live) await m.beat().then(note);
      return ['stable', 'empty'].includes((await call('GET', '')).state);
    });
  };
  const join = async (id, fields) => {
    const member = new Member(url, group, id, [], { joinsWith: { keys: true, ...fields } });
    live.add(member);
    await settle();
    return member;
  };
  const leave = (member, query) => (live.delete(member), member.leave(query));
  await call('PATCH', '/config', { 'consumer.session.timeout.ms': 600_000 });
  await call('PUT', '/keys', { keys }).then(note);
  const [ann, ben] = [await join('ann'), await join('ben', { instance_id: 'b' })];
  await call('PATCH', '/keys', { suspend: [keys[0]] }).then(settle);
  await call('PATCH', '/keys', { resume: [keys[0]] }).then(settle);
  await call('PATCH', '/keys', { remove: keys.slice(size / 2) }).then(settle);
  await call('PUT', '/keys', { keys }).then(settle);
  await leave(ben, '&static=true').then(note);
  const successor = await join('ben-2', { instance_id: 'b' });
  await call('DELETE', '/members/ann?force=true').then(note);
  await leave(ann).then(settle);
  await leave(successor).then(settle);
  await join('ann');
  await follow();
  const { partitions: owners } = await call('GET', '/assignment');
  // Revisions serve as the clock, because several can share a millisecond.
  const timed = joinRecords(records).map((r) => ({ ...r, at_ms: r.revision }));
  return { view: await call('GET', ''), owners, records: timed, moments, readAt: 1e9 };
}

/** Fails if a segment is false. Returns the number of times that an owner is not shown. */
function compare({ moments, ...snapshot }, variant) {
  const lanes = buildLanes(snapshot);
  let unknown = 0;
  for (const { next, partitions } of moments) {
    const real = new Map(partitions.map((p) => [p.key, p.state === 'held' ? null : p.owner]));
    for (const {
      keys: [key],
      segments,
    } of lanes) {
      const shown = segments.find((s) => s.from < next && next <= s.to);
      if (!shown || shown.kind === 'unknown') unknown += real.get(key) ? 1 : 0;
      else if (shown.member !== real.get(key))
        assert.fail(
          `${variant}: ${key} had ${real.get(key)} at ${next - 1}: ${JSON.stringify(segments)}`,
        );
    }
  }
  return unknown;
}

/** Version 0.3 lists only the first moves, and only in records of the kind `moved`. */
const asOld = (max) => (r) =>
  r.kind === 'moved'
    ? { ...r, moved: r.moved.slice(0, max), incomplete: r.moved.length > max }
    : { ...r, moved: [] };

export function testHistory(setup) {
  for (const size of [6, Number(process.env.BATON_KEYS ?? 1_200)]) {
    test(`the timeline of ${size} keys shows their real owners, or unknown`, async () => {
      const group = await play(setup()[1], `history-${size}`, size);
      const left = group.records.findLast((r) => r.kind === 'left');
      assert.equal(left.moved.length, size, 'split records are joined');
      const old = group.records.map(asOld(Math.min(size / 3, 1_000)));
      assert.ok(compare({ ...group, records: old }, 'old') > 0);
      for (const [name, all] of Object.entries({ new: group.records, old })) {
        for (let first = 1; first <= all.length; first += size > 100 ? 13 : 1)
          compare(
            { ...group, records: all.slice(first), isTruncated: true },
            `${name} from ${first}`,
          );
      }
      assert.equal(compare(group, 'complete'), 0);
    });
  }
}
