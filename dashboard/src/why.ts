// Why a group is not stable, and until when at most. The sentences say the same as `baton group why`.
import { KEYS_TOPIC, byTopic, count, duration, listPartitions, nounOf, plain } from './format.ts';
import { lastHeartbeatAge, silentMembers } from './ownership.ts';
import type { GroupDetail } from './store.ts';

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
      command: `baton group repair ${g.group}`,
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
    const silence = lastHeartbeatAge(m, detail.sessionMs) + age;
    const partitions = listPartitions(m.assigned);
    reasons.push({
      text: `${host(m.member_id)} has sent no heartbeat for ${duration(silence)}${partitions && `; it owns ${partitions}`}.`,
      then: `If it stays silent, it is removed in ${left(m.session_remaining_ms)} and other members get its ${nounOf(m.assigned)}s.`,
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
  if (g.keys && !g.members.some((m) => m.subscribed_topics.includes(KEYS_TOPIC))) {
    reasons.push({
      text: `No member is working on the group’s ${count(g.keys, 'key')}.`,
      then: 'Start workers with the “keys” option.',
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
  return reasons;
}
