// The values of keys. A response omits those that the member already has.
import type { Response } from '../machine.js';
import { key } from './partition.js';

/** The values in the newest assignment, by partition and by token or preparation id. */
export class Values {
  #known = new Map<string, string>();

  /** Fills in the values that a newer assignment omits, and forgets the others. */
  complete(response: Response): void {
    const known = this.#known;
    this.#known = new Map();
    const fill = (topic: string, item: { partition: number; value?: string }, number: number) => {
      if (item.value === undefined && known.size === 0) return;
      const name = nameOf(topic, item.partition, number);
      const value = item.value ?? known.get(name);
      if (value === undefined) return;
      item.value = value;
      this.#known.set(name, value);
    };
    for (const { topic, partitions } of response.assignment ?? []) {
      for (const item of partitions) fill(topic, item, item.token);
    }
    for (const { topic, partitions } of response.upcoming ?? []) {
      for (const item of partitions) fill(topic, item, item.id);
    }
  }

  get(topic: string, partition: number, token: number): string | undefined {
    return this.#known.get(nameOf(topic, partition, token));
  }
}

function nameOf(topic: string, partition: number, number: number): string {
  return `${key(topic, partition)}:${number}`;
}
