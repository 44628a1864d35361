// A member's newest assignment. A response has all of it, or only the new grants.
import type { AssignedTopic, Granted, Response, Topic } from '../machine.js';
import { compare, key, keyOf } from './partition.js';

/** What a grant says about its key. */
interface Key {
  token: number;
  name: string | undefined;
  value: string | undefined;
}

export class Assignment {
  readonly grants = new Map<string, Granted>();
  /** A response did not fit `grants`, so the member asks for the whole assignment. */
  isInDoubt = false;
  /** A response omits the values that the member already has. */
  #keys = new Map<string, Key>();
  /** The values of the keys to prepare, by partition and preparation id. */
  #upcomingValues = new Map<string, string>();

  includes(granted: Granted): boolean {
    return this.grants.get(keyOf(granted))?.[2] === granted[2];
  }

  /** Undefined for a partition of a topic. */
  describeKey(granted: Granted): Key | undefined {
    const found = this.#keys.get(keyOf(granted));
    return found?.token === granted[2] ? found : undefined;
  }

  /** Whether a difference leads to an assignment of the size that the coordinator states. */
  addsUp(response: Response): boolean {
    if (!response.granted) return false;
    const replaced = [...named(response)].filter((name) => this.grants.has(name)).length;
    return response.assignment_count === this.grants.size - replaced + grantsOf(response).length;
  }

  /** Those of `owned` that are neither in the assignment of a newer response nor revoked. */
  unlisted(response: Response, owned: Iterable<string>): string[] {
    const listed = named(response);
    // A difference does not repeat the partitions that stay.
    const stays = (name: string): boolean => !response.assignment && this.grants.has(name);
    return [...owned].filter((name) => !listed.has(name) && !stays(name));
  }

  /**
   * Stores a newer assignment, and fills in the values that the response omits. Returns the
   * partitions that may have changed.
   */
  take(response: Response): Set<string> {
    this.#completeKeys(response);
    this.#completeUpcoming(response);
    const changed = named(response);
    if (response.assignment) {
      for (const name of this.grants.keys()) changed.add(name);
      this.grants.clear();
      this.isInDoubt = false;
    } else for (const name of changed) this.grants.delete(name);
    for (const granted of grantsOf(response)) this.grants.set(keyOf(granted), granted);
    return changed;
  }

  #completeKeys(response: Response): void {
    // A difference has the values of all its grants.
    const known = response.assignment ? this.#keys : undefined;
    if (known) this.#keys = new Map();
    else for (const name of withdrawn(response)) this.#keys.delete(name);
    for (const { topic, partitions } of grantedTopics(response)) {
      for (const item of partitions) {
        const name = key(topic, item.partition);
        const old = known?.get(name);
        if (old?.token === item.token && old.value !== undefined) item.value ??= old.value;
        if (item.key === undefined && item.value === undefined) continue;
        this.#keys.set(name, { token: item.token, name: item.key, value: item.value });
      }
    }
  }

  #completeUpcoming(response: Response): void {
    const known = this.#upcomingValues;
    this.#upcomingValues = new Map();
    for (const { topic, partitions } of response.upcoming ?? []) {
      for (const item of partitions) {
        const id = `${key(topic, item.partition)}:${item.id}`;
        const value = item.value ?? known.get(id);
        if (value === undefined) continue;
        item.value = value;
        this.#upcomingValues.set(id, value);
      }
    }
  }
}

/** The whole assignment of a response, or its new grants. */
export function grantedTopics(response: Response): AssignedTopic[] {
  return response.assignment ?? response.granted ?? [];
}

/** The partitions that a response revokes or takes. */
export function withdrawn(response: Response): string[] {
  return namesOf([...response.pending_revocation, ...response.taken]);
}

export function namesOf(topics: Topic[]): string[] {
  return topics.flatMap(({ topic, partitions }) => partitions.map((number) => key(topic, number)));
}

/** In order, as a heartbeat lists partitions. */
export function byTopic(all: Iterable<Granted>): Topic[] {
  const topics = Map.groupBy([...all].sort(compare), ([topic]) => topic);
  return [...topics].map(([topic, items]) => ({ topic, partitions: items.map((item) => item[1]) }));
}

function grantsOf(response: Response): Granted[] {
  return grantedTopics(response).flatMap(({ topic, partitions }) =>
    partitions.map(({ partition, token }): Granted => [topic, partition, token]),
  );
}

function named(response: Response): Set<string> {
  return new Set([...grantsOf(response).map(keyOf), ...withdrawn(response)]);
}
