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
}

/**
 * The keys of a group, for a program that need not be a member. Each change is atomic. Once a call
 * has ended, none of its attempts can undo a later change, unless the cluster runs Baton 0.8.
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
   * Adds keys, creating the group if necessary. For an existing key, it only updates the weight.
   *
   * A key that was removed within the last day gets its offset, weight and suspension back. With
   * `restore: false`, it starts fresh.
   */
  async add(
    names: Names,
    options: { weight?: number | undefined; restore?: boolean | undefined } = {},
  ): Promise<KeysChange> {
    const { weight } = options;
    // JSON would turn NaN into null, which means no weight.
    if (weight !== undefined && !Number.isInteger(weight)) {
      throw invalidSetting('weight must be an integer');
    }
    const add = listOf(names).map((key) => ({ key, weight }));
    return this.#change('PATCH', restoreQuery(options.restore), { add }, add.length);
  }

  /** Removes keys, which can be restored for a day. Unknown names are ignored. */
  async remove(names: Names): Promise<KeysChange> {
    const remove = listOf(names);
    return this.#change('PATCH', '', { remove }, remove.length);
  }

  /** Replaces all keys. Removing more than half of them needs `force`. `restore` is as in `add`. */
  async replace(
    names: Names,
    options: { force?: boolean | undefined; restore?: boolean | undefined } = {},
  ): Promise<KeysChange> {
    const keys = listOf(names);
    const query = restoreQuery(options.restore) + (options.force === true ? '&force=true' : '');
    return this.#change('PUT', query, { keys }, keys.length);
  }

  /** All keys, ordered by name. A group that does not exist has none. */
  async list(): Promise<KeyInfo[]> {
    type Item = Omit<KeyInfo, 'memberId'> & { member_id: string | null };
    const all: KeyInfo[] = [];
    for (let query = ''; ;) {
      const { body, failure } = await this.#read(query);
      if (failure?.code === 'UNKNOWN_GROUP') return [];
      if (failure) throw new BatonError(failure.code, failure.message);
      for (const item of body['items'] as Item[]) {
        const { key, weight, state, member_id: memberId, address, token, offset } = item;
        all.push({ key, weight, state, memberId, address, token, offset });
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
    return {
      count: body['count'] as number,
      added: body['added'] as string[],
      addedCount: body['added_count'] as number,
      removed: body['removed'] as string[],
      removedCount: body['removed_count'] as number,
      reweighted: body['reweighted'] as string[],
      reweightedCount: body['reweighted_count'] as number,
    };
  }

  #read(query: string): Promise<Answer> {
    this.#client.identity.followMajority();
    return this.#client.persist('GET', this.#path + query, TIMEOUT_MS, undefined, ATTEMPT_MS);
  }
}

/** It is always sent, because the default of Baton 0.8 is false. */
function restoreQuery(restore: unknown = true): string {
  if (typeof restore !== 'boolean') throw invalidSetting('restore must be true or false');
  return `?restore=${String(restore)}`;
}

function listOf(names: Names): string[] {
  if (!(Symbol.iterator in Object(names))) {
    throw invalidSetting('the keys must be a name, or an array or another iterable of names');
  }
  const all = typeof names === 'string' ? [names] : [...names];
  all.forEach(checkKey);
  return all;
}
