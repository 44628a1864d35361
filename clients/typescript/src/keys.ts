// Adds, removes and lists the keys of a group.
import { BatonError, invalidSetting } from './errors.js';
import { Client, groupPath, type Answer } from './http.js';
import { checkConnection, checkKey, httpSettings, type Connection } from './options.js';
import { Change } from './tickets.js';

/** A request is retried for this long. */
const TIMEOUT_MS = 30_000;
/** One attempt gets this time, and 1 ms more for every four names. */
const ATTEMPT_MS = 5_000;

/** One name, or any number of names. */
export type Names = string | Iterable<string>;

/** A key to add or to list. An existing key keeps whatever is left out. */
export interface KeySpec {
  key: string;
  /** Configuration for its owner: at most 1 KiB. An empty one removes the value. */
  value?: string | undefined;
  /** Only members that serve this pool get the key. A new key is in the pool `default`. */
  pool?: string | undefined;
  weight?: number | undefined;
}

/** One key, or any number of keys. */
export type KeySpecs = string | KeySpec | Iterable<string | KeySpec>;

/** `value`, `pool` and `weight` apply to every key that has none of its own. */
export interface AddOptions extends Omit<KeySpec, 'key'> {
  /** Allows moving a working key to a pool without members, and restoring one with another value. */
  force?: boolean | undefined;
  restore?: boolean | undefined;
}

/** What a change did. Each list has the first 1,000 names. */
export interface KeysChange {
  /** The number of keys afterwards. */
  count: number;
  added: string[];
  addedCount: number;
  removed: string[];
  removedCount: number;
  /** Existing keys whose weight changed. */
  reweighted: string[];
  reweightedCount: number;
  /** Existing keys whose value changed. Absent if there are none. */
  changed?: string[];
  changedCount?: number;
  /** Existing keys whose pool changed. Absent if there are none. */
  moved?: string[];
  movedCount?: number;
  /** Added keys that got back what they had when they were removed. Absent if there are none. */
  restored?: string[];
  restoredCount?: number;
}

/** A key with its owner. */
export interface KeyInfo {
  key: string;
  weight: number;
  state: 'assigned' | 'pending_revocation' | 'held' | 'free';
  memberId: string | null;
  address: string | null;
  token: number | null;
  offset: number | null;
  value?: string;
  /** Set if a credential in `value` is masked, because the caller may not join the group. */
  valueMasked?: true;
  /** Absent for the default pool. */
  pool?: string;
}

/**
 * The keys of a group, for a program that need not be a member. Each change is atomic. Once a call
 * has ended, none of its attempts can undo a later change.
 */
export class Keys {
  readonly #client: Client;
  readonly #path: string;

  constructor(
    readonly group: string,
    options: Connection = {},
  ) {
    checkConnection(group, options);
    this.#client = new Client(httpSettings(options));
    this.#path = `${groupPath(group)}/keys`;
  }

  /**
   * Adds keys, creating the group if necessary. For an existing key, it only updates what is given.
   * A new value restarts the key.
   *
   * A key that was removed within the last day gets its offset, value, pool, weight and suspension
   * back. If it has an offset or an owner, another value needs `force`. With `restore: false`, it
   * starts fresh once its last owner has released it.
   */
  async add(names: KeySpecs, options: AddOptions = {}): Promise<KeysChange> {
    const add = specsOf(names, options);
    return this.#change('PATCH', queryOf(options), { add }, add.length);
  }

  /** Removes keys, which can be restored for a day. Unknown names are ignored. */
  async remove(names: Names): Promise<KeysChange> {
    const remove = listOf(names);
    return this.#change('PATCH', '', { remove }, remove.length);
  }

  /**
   * Replaces all keys. Removing more than half of them, or changing their values, needs `force`. The
   * options are otherwise as in `add`.
   */
  async replace(
    names: KeySpecs,
    options: { force?: boolean | undefined; restore?: boolean | undefined } = {},
  ): Promise<KeysChange> {
    const keys = specsOf(names, {});
    return this.#change('PUT', queryOf(options), { keys }, keys.length);
  }

  /** All keys, ordered by name. A group that does not exist has none. */
  async list(): Promise<KeyInfo[]> {
    type Item = Omit<KeyInfo, 'memberId'> & { member_id: string | null; value_masked?: true };
    const all: KeyInfo[] = [];
    for (let query = ''; ;) {
      const { body, failure } = await this.#read(query);
      if (failure?.code === 'UNKNOWN_GROUP') return [];
      if (failure) throw new BatonError(failure.code, failure.message);
      for (const item of body['items'] as Item[]) {
        const { key, weight, state, member_id: memberId, address, token, offset } = item;
        const { value, value_masked: valueMasked, pool } = item;
        const details = {
          ...(value && { value }),
          ...(valueMasked && { valueMasked }),
          ...(pool && { pool }),
        };
        all.push({ key, weight, state, memberId, address, token, offset, ...details });
      }
      if (typeof body['next'] !== 'string') return all;
      query = `?page=${encodeURIComponent(body['next'])}`;
    }
  }

  async #change(method: string, query: string, change: object, size: number): Promise<KeysChange> {
    this.#client.identity.followMajority();
    const request = { method, path: this.#path + query, body: change };
    const call = new Change(this.#client, `${groupPath(this.group)}/tickets`, request);
    const attempt = ATTEMPT_MS + size / 4;
    const { body, failure } = await call.run(Math.max(TIMEOUT_MS, 2 * attempt), attempt);
    if (failure) throw new BatonError(failure.code, failure.message);
    const restored = body['restored'] as { count: number; keys: { key: string }[] } | undefined;
    return {
      count: body['count'] as number,
      added: body['added'] as string[],
      addedCount: body['added_count'] as number,
      removed: body['removed'] as string[],
      removedCount: body['removed_count'] as number,
      reweighted: body['reweighted'] as string[],
      reweightedCount: body['reweighted_count'] as number,
      ...('changed' in body && {
        changed: body['changed'] as string[],
        changedCount: body['changed_count'] as number,
      }),
      ...('moved' in body && {
        moved: body['moved'] as string[],
        movedCount: body['moved_count'] as number,
      }),
      ...(restored && {
        restored: restored.keys.map(({ key }) => key),
        restoredCount: restored.count,
      }),
    };
  }

  #read(query: string): Promise<Answer> {
    this.#client.identity.followMajority();
    return this.#client.persist('GET', this.#path + query, TIMEOUT_MS, undefined, ATTEMPT_MS);
  }
}

function queryOf({ force, restore = true }: { force?: unknown; restore?: unknown }): string {
  if (typeof restore !== 'boolean') throw invalidSetting('restore must be true or false');
  return `?restore=${String(restore)}${force === true ? '&force=true' : ''}`;
}

function has(value: unknown, property: PropertyKey): boolean {
  return property in (Object(value) as object);
}

function specsOf(keys: KeySpecs, defaults: Omit<KeySpec, 'key'>): KeySpec[] {
  const isOne = typeof keys === 'string' || !has(keys, Symbol.iterator);
  const items = (isOne ? [keys] : [...(keys as Iterable<unknown>)]) as (string | KeySpec)[];
  return items.map((item) => {
    const spec = has(item, 'key') ? (item as KeySpec) : { key: item as string };
    const { key, value = defaults.value, pool = defaults.pool, weight = defaults.weight } = spec;
    checkKey(key);
    // JSON would turn NaN into null, which means no weight.
    if (weight !== undefined && !Number.isInteger(weight)) {
      throw invalidSetting('weight must be an integer');
    }
    return { key, value, pool, weight };
  });
}

function listOf(names: Names): string[] {
  if (!has(names, Symbol.iterator)) {
    throw invalidSetting('the keys must be a name, or an array or another iterable of names');
  }
  const all = typeof names === 'string' ? [names] : [...names];
  all.forEach(checkKey);
  return all;
}
