// Why a group is not stable, and until when at most. The sentences say the same as `baton group why`.
import {
  KEYS_LISTED,
  KEYS_TOPIC,
  byTopic,
  count,
  duration,
  listPartitions,
  nounOf,
  plain,
  suggest,
  time,
} from './format.ts';
import { silentMembers } from './ownership.ts';
import type { GroupDetail } from './store.ts';
import type { GroupHealth } from './types.ts';

const POOLS_SHOWN = 5;

export interface Reason {
  text: string;
  /** What happens next, or what to do. */
  then: string;
  /** For the developer of the member. */
  detail?: string;
  /** What an operator runs. */
  command?: string;
  /** A member whose removal ends the delay. */
  member?: string;
}

/** A normal hand-over takes less. */
const HAND_OVER_MS = 3_000;

export function explain(detail: GroupDetail, now: number): Reason[] {
  const g = detail.view;
  const reasons: Reason[] = [];
  /** Time since the description was read. */
  const age = Math.max(0, now - detail.readAt);
  if (g.quarantined) {
    reasons.push({
      text: `The group is quarantined, so nothing moves: ${plain(g.quarantined)}.`,
      then: 'Report this fault, then repair the group:',
      command: suggest('group repair', g.group),
    });
  }
  const left = (ms: number) => duration(Math.max(0, ms - age));
  const host = (id: string) => {
    const host = g.members.find((m) => m.member_id === id)?.host;
    return host ? `${id} (${host})` : id;
  };
  for (const [member, held] of Map.groupBy(g.holds, (h) => h.member_id)) {
    reasons.push({
      text: `${member} was removed but may still use ${listPartitions(byTopic(held))}.`,
      then: `These ${nounOf(held)}s will be free in at most ${left(Math.max(...held.map((h) => h.remaining_ms)))}, or as soon as the process leaves.`,
    });
  }
  const silent = silentMembers(g);
  for (const m of g.members) {
    if (!silent.has(m.member_id)) continue;
    const silence = m.since_heartbeat_ms + age;
    const partitions = listPartitions(m.assigned);
    reasons.push({
      text: `${host(m.member_id)} has sent no heartbeat for ${duration(silence)}${partitions && `; it owns ${partitions}`}.`,
      then: `If it stays silent, it is removed in ${left(m.session_remaining_ms)} and other members get its ${nounOf(m.assigned)}s${g.paused_for_ms == null ? '' : ' after the pause'}.`,
    });
  }
  const isHeld = new Set(g.holds.map((h) => `${h.topic}:${h.partition}`));
  const waiting = g.stuck_because.filter(
    (s) => !isHeld.has(`${s.topic}:${s.partition}`) && !silent.has(s.member_id),
  );
  for (const [member, delays] of Map.groupBy(waiting, (s) => s.member_id)) {
    const since = Math.max(...delays.map((d) => d.since_ms)) + age;
    if (since < HAND_OVER_MS) continue;
    const partitions = listPartitions(byTopic(delays));
    reasons.push({
      text: `Waiting for ${host(member)}: asked ${duration(since)} ago to release ${partitions}.`,
      then:
        `Ends in at most ${left(Math.max(...delays.map((d) => d.at_most_ms)))}, when ${member} is removed. ` +
        'To speed this up, stop that process or remove it here.',
      detail: `${plain(delays[0]!.reason)}.`,
      member,
    });
  }
  if (reasons.length === 0 && g.state === 'preparing_rebalance') {
    reasons.push({
      text: 'The group’s members are rejoining.',
      then: 'Members that do not rejoin are removed.',
    });
  }
  if (reasons.length === 0 && g.state === 'completing_rebalance') {
    reasons.push({
      text: 'The group’s leader is computing the assignment.',
      then: 'It is removed if it does not respond.',
    });
  }
  const activeKeys = (g.keys ?? 0) - (g.health?.suspended_count ?? 0);
  if (activeKeys > 0 && !g.members.some((m) => m.subscribed_topics.includes(KEYS_TOPIC))) {
    reasons.push({
      text: `No member is working on the group’s ${count(activeKeys, 'key')}.`,
      then: 'Start workers with the “keys” option.',
    });
  }
  for (const [pool, keys] of Object.entries(g.unserved_pools ?? {}).slice(0, POOLS_SHOWN)) {
    reasons.push({
      text: `No member serves the pool ${pool}, which has ${count(keys, 'key')}.`,
      then: 'Start workers with the “pools” option, or move the keys.',
    });
  }
  if (g.unplaced) {
    reasons.push({
      text: `No member has room for ${count(g.unplaced, nounOf(detail.owners))}: all are at their maximum.`,
      then: 'Start more workers, or raise their “max_partitions”.',
    });
  }
  if (g.streams?.problem) {
    reasons.push({
      text: `The Kafka Streams application cannot work: ${plain(g.streams.problem)}.`,
      then: 'See its instances’ logs for details.',
    });
  } else if (g.missing_topics.length > 0) {
    reasons.push({
      text: `${count(g.missing_topics.length, 'subscribed topic')} do not exist: ${g.missing_topics.join(', ')}.`,
      then: 'Create them, or correct the subscription.',
    });
  }
  if (!g.health) return reasons;
  reasons.push(...explainStalls(g.health, age));
  if (reasons.length === 0 && g.health.problem && g.paused_for_ms == null) {
    reasons.push({ text: 'The group needs attention:', then: `${plain(g.health.problem)}.` });
  }
  return [
    ...reasons,
    ...explainSuspects(g.group, g.health),
    ...explainSuspensions(g.group, g.health),
  ];
}

/** The number of errors, members or suspensions that are explained one by one. */
const SHOWN_MAX = 5;

function explainStalls(h: GroupHealth, age: number): Reason[] {
  const lasting = h.stalls.filter((s) => s.error !== null || s.for_ms >= HAND_OVER_MS);
  const byError = [...Map.groupBy(lasting, (s) => s.error)];
  const stalls = byError.slice(0, SHOWN_MAX).map(([error, all]) => ({
    text: `${error === null ? 'Loading' : 'Failing'} for ${duration(all[0]!.for_ms + age)}: ${listPartitions(byTopic(all))}.`,
    then:
      error === null
        ? 'Work starts when “prepare” returns.'
        : `Last error on ${all[0]!.member_id}: ${error}`,
  }));
  if (byError.length > SHOWN_MAX || h.failing + h.loading > h.stalls.length) {
    stalls.push({ text: `In total, ${h.failing} are failing and ${h.loading} loading.`, then: '' });
  }
  const postponed = h.postponed.slice(0, SHOWN_MAX).map((p) => ({
    text: `Postponed: ${count(p.partitions, 'move')} to ${p.member_id}, whose “prepare” failed.`,
    then: `The current owners keep working. The next attempt ${p.retry_in_ms > age ? `starts in ${duration(p.retry_in_ms - age)}` : 'is running'}.`,
    detail: p.reason,
  }));
  return [...stalls, ...postponed];
}

function explainSuspects(group: string, { suspects: s, suspended }: GroupHealth): Reason[] {
  if (!s) return [];
  const text = `${s.crashes} members have crashed in the last ${Math.ceil(s.within_ms / 60_000)} minutes.`;
  const others = `no other key was on more than ${s.other_strikes}.`;
  if (s.keys_count > 1) {
    const names =
      s.keys.slice(0, KEYS_LISTED).join(', ') + (s.keys_count > KEYS_LISTED ? ', …' : '');
    return [
      {
        text,
        then: `${s.keys_count} keys are tied, each on ${s.strikes} of them: ${names}; ${others}`,
      },
    ];
  }
  const key = s.keys[0]!;
  const then = `${s.strikes} of them had the key ${key}; ${others}`;
  if (suspended.some((k) => k.key === key && k.until_ms === null)) return [{ text, then }];
  return [
    {
      text,
      then: `${then} If it is the cause, suspend it:`,
      command: suggest('keys suspend', group, key),
    },
  ];
}

function explainSuspensions(group: string, h: GroupHealth): Reason[] {
  const reasons: Reason[] = h.suspended.slice(0, SHOWN_MAX).map((s) => {
    const by = s.until_ms === null ? s.by : `Baton until ${time(s.until_ms)}`;
    return {
      text: `${s.key} was suspended at ${time(s.at_ms)}${by ? ` by ${by}` : ''}.`,
      then: s.reason && `Reason: ${s.reason}`,
      ...(h.suspended_count === 1 && { command: suggest('keys resume', group, s.key) }),
    };
  });
  if (h.suspended_count > SHOWN_MAX) {
    reasons.push({
      text: `${count(h.suspended_count, 'key')} are suspended in total.`,
      then: '',
      command: suggest('keys list --suspended', group),
    });
  }
  return reasons;
}
