// The partitions that a member owns. Those that stop are indexed, so finding them takes no search
// through all others.
import type { Granted } from '../machine.js';
import { compare, keyOf } from './partition.js';

/** A partition may still be used while it is `revoking`, but not once it is `lost`. */
type State = 'active' | 'revoking' | 'lost';
interface Owned {
  readonly granted: Granted;
  readonly state: State;
}

export class Holdings {
  readonly #all = new Map<string, Owned>();
  readonly #stopping = new Map<string, Granted>();
  /** When the use of each taken partition ends, unless it is lost, and how many share each end. */
  readonly #caps = new Map<string, { granted: Granted; at: number }>();
  #capCounts = new Map<number, number>();

  get size(): number {
    return this.#all.size;
  }

  /** Those that are not active. */
  get stopping(): ReadonlyMap<string, Granted> {
    return this.#stopping;
  }

  get hasActive(): boolean {
    return this.#all.size > this.#stopping.size;
  }

  /** Infinity if there is none. */
  get firstCap(): number {
    return Math.min(...this.#capCounts.keys());
  }

  has(name: string): boolean {
    return this.#all.has(name);
  }

  get(name: string): Owned | undefined {
    return this.#all.get(name);
  }

  /** Undefined unless the partition is owned under this token. */
  stateOf(granted: Granted): State | undefined {
    const owned = this.#all.get(keyOf(granted));
    return owned?.granted[2] === granted[2] ? owned.state : undefined;
  }

  names(): Iterable<string> {
    return this.#all.keys();
  }

  /** The grants that are in one of these states, in order. */
  select(states: State[], among = this.names()): Granted[] {
    const selected: Granted[] = [];
    for (const name of among) {
      const owned = this.#all.get(name);
      if (owned && states.includes(owned.state)) selected.push(owned.granted);
    }
    return selected.sort(compare);
  }

  /** Adds grants, or changes their state. */
  setState(all: Granted[], state: State): void {
    for (const granted of all) {
      const name = keyOf(granted);
      this.#all.set(name, { granted, state });
      if (state !== 'active') this.#stopping.set(name, granted);
      if (state === 'lost') this.#removeCap(name);
    }
  }

  remove(name: string): void {
    this.#all.delete(name);
    this.#stopping.delete(name);
    this.#removeCap(name);
  }

  /** Returns the grant, unless it has a cap already or is not in use. */
  addCap(name: string, at: number): Granted | undefined {
    const owned = this.#all.get(name);
    if (!owned || owned.state === 'lost' || this.#caps.has(name)) return undefined;
    this.#caps.set(name, { granted: owned.granted, at });
    this.#countCap(at, 1);
    return owned.granted;
  }

  expiredCaps(now: number): { granted: Granted; at: number }[] {
    if (now < this.firstCap) return [];
    const expired = [...this.#caps.values()].filter(({ at }) => now >= at);
    return expired.sort((a, b) => compare(a.granted, b.granted));
  }

  shortenCaps(jump: number): void {
    this.#capCounts = new Map();
    for (const cap of this.#caps.values()) {
      cap.at -= jump;
      this.#countCap(cap.at, 1);
    }
  }

  #removeCap(name: string): void {
    const cap = this.#caps.get(name);
    if (!cap) return;
    this.#caps.delete(name);
    this.#countCap(cap.at, -1);
  }

  #countCap(at: number, change: number): void {
    const count = (this.#capCounts.get(at) ?? 0) + change;
    if (count > 0) this.#capCounts.set(at, count);
    else this.#capCounts.delete(at);
  }
}
