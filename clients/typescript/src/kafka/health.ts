// Which partitions the Kafka client can read now.
import { describe } from '../errors.js';
import { sleep, type Guard } from '../guard.js';
import type { Member } from '../member.js';
import { kafkaError } from './reader.js';

/** After so long without Kafka, the partitions count as unreadable. */
const OUTAGE_MS = 30_000;
const WAIT_MS = 100;

export class Health {
  #layout: Map<string, Set<number>> | undefined;
  #outage: { since: number; error: unknown } | undefined = {
    since: performance.now(),
    error: 'the consumer has not connected',
  };
  readonly #warnings = new Set<string>();
  /** The warnings of the present outage. */
  readonly #causes = new Set<string>();
  /** For each topic, a number of partitions that Baton is known to have. */
  readonly #declared = new Map<string, number>();

  constructor(
    private readonly member: Member,
    private readonly topics: string[],
  ) {}

  layout(layout: Map<string, Set<number>>): void {
    this.#layout = layout;
    for (const topic of this.topics) void this.#compare(topic, layout.get(topic)?.size ?? 0);
  }

  outage(error: unknown): void {
    this.#outage = { since: this.#outage?.since ?? performance.now(), error };
    const text = `cannot read from Kafka, retrying: ${describe(error)}`;
    if (!this.#causes.has(text)) this.member.log.write('warn', text);
    this.#causes.add(text);
  }

  recovered(): void {
    if (this.#causes.size > 0) this.member.log.write('info', 'reading from Kafka has resumed');
    this.#causes.clear();
    this.#outage = undefined;
  }

  /** Logs each text once. */
  warn(text: string): void {
    if (!this.#warnings.has(text)) this.member.log.write('warn', text);
    this.#warnings.add(text);
  }

  /** Throws if the partition cannot be read. At the start it waits until the client knows. */
  async require(guard: Guard): Promise<void> {
    do {
      if (this.#outage && performance.now() - this.#outage.since > OUTAGE_MS) {
        throw kafkaError(
          `Kafka has been unreadable for ${OUTAGE_MS / 1_000} s`,
          this.#outage.error,
        );
      }
    } while (!this.#layout && (await sleep(WAIT_MS, guard.signal)));
    if (this.#layout && !this.#layout.get(guard.topic)?.has(guard.partition)) {
      throw kafkaError(
        'Kafka does not have this partition, or has not assigned it to this consumer',
      );
    }
  }

  async #compare(topic: string, count: number): Promise<void> {
    if (count <= (this.#declared.get(topic) ?? 0)) return;
    try {
      const declared = await this.member.partitionsOf(topic);
      this.#declared.set(topic, declared);
      if (declared >= count) return;
      this.warn(
        `topic ${topic} has ${count} partitions in Kafka and ${declared} in Baton, so nobody reads ` +
          `the others. Run: baton topic declare ${topic} --partitions ${count}`,
      );
    } catch (error) {
      this.warn(`the partitions of ${topic} cannot be compared with Kafka's: ${describe(error)}`);
    }
  }
}
