// Reads with kafkajs. It has no `assign`, so its consumer is the only member of a group in Kafka,
// gets all partitions, and pauses those of other processes.
import { key } from '../machine/partition.js';
import type { Position, Reader, Sink } from './reader.js';

/** The consumer restarts to look for new partitions after this time, then after twice as long. */
const REFRESH_MS = 5_000;

/** The consumer of kafkajs. */
export interface KafkaJs<R> {
  run(config: {
    autoCommit: false;
    eachMessage: (payload: { topic: string; partition: number; message: R }) => Promise<void>;
  }): Promise<void>;
  on(
    event: 'consumer.group_join' | 'consumer.crash' | 'consumer.stop' | 'consumer.fetch',
    listener: (event: { payload: unknown }) => void,
  ): () => void;
  pause(topics: { topic: string; partitions?: number[] }[]): void;
  resume(topics: { topic: string; partitions?: number[] }[]): void;
  seek(position: { topic: string; partition: number; offset: string }): void;
  stop(): Promise<void>;
}

/** @internal */
export class KafkaJsReader<R extends { offset: string | number }> implements Reader {
  readonly #owned = new Map<string, Position>();
  /** The first record of each partition that was fetched and not handled. */
  readonly #missed = new Map<string, number>();
  #hasJoined = false;
  #joinedAt = 0;
  #refreshes = 0;
  #stop: () => void = () => undefined;

  constructor(
    private readonly consumer: KafkaJs<R>,
    private readonly sink: Sink,
  ) {}

  /** The consumer keeps its position to itself, but for the offsets of its records. */
  start(guard: Position['guard']): Promise<number | undefined> {
    return Promise.resolve(this.#missed.get(guard.toString()));
  }

  add(position: Position): void {
    this.#owned.set(position.guard.toString(), position);
    if (this.#hasJoined) this.#resume(position);
  }

  remove({ guard }: Position): void {
    this.#owned.delete(guard.toString());
    if (this.#hasJoined)
      this.consumer.pause([{ topic: guard.topic, partitions: [guard.partition] }]);
  }

  /** kafkajs looks for new partitions when it joins, and otherwise only every 5 minutes. */
  refresh(): void {
    const isDue = performance.now() - this.#joinedAt > REFRESH_MS * 2 ** this.#refreshes;
    if (!this.#hasJoined || !isDue) return;
    // A partition without an offset would start again at the end.
    if ([...this.#owned.values()].some(({ offset }) => offset === undefined)) return;
    this.#refreshes += 1;
    this.#stop();
  }

  async run(signal: AbortSignal): Promise<void> {
    signal.addEventListener('abort', () => {
      this.#stop();
    });
    while (!signal.aborted) await this.#runUntilStopped();
  }

  async #runUntilStopped(): Promise<void> {
    const { consumer, sink } = this;
    const listeners: (() => void)[] = [];
    try {
      await new Promise<void>((resolve, reject) => {
        this.#stop = resolve;
        listeners.push(
          consumer.on('consumer.group_join', ({ payload }) => {
            this.#joined(
              (payload as { memberAssignment: Record<string, number[]> }).memberAssignment,
            );
          }),
          consumer.on('consumer.fetch', () => {
            if (this.#hasJoined) sink.recovered();
          }),
          consumer.on('consumer.stop', () => {
            this.#hasJoined = false;
            sink.outage('the consumer has stopped');
          }),
          // A crash comes after `run` has resolved.
          consumer.on('consumer.crash', ({ payload }) => {
            const { error, restart } = payload as { error: Error; restart: boolean };
            if (restart) sink.outage(error);
            else reject(error);
          }),
        );
        const eachMessage = this.#receive.bind(this);
        consumer.run({ autoCommit: false, eachMessage }).catch(reject);
      });
    } finally {
      this.#hasJoined = false;
      for (const remove of listeners) remove();
      await consumer.stop();
    }
  }

  /** The client forgets its positions at each join, and what is paused when it restarts. */
  #joined(assignment: Record<string, number[]>): void {
    const topics = Object.entries(assignment);
    this.#hasJoined = true;
    this.#joinedAt = performance.now();
    this.consumer.pause(topics.map(([topic]) => ({ topic })));
    for (const position of this.#owned.values()) this.#resume(position);
    this.sink.layout(new Map(topics.map(([topic, partitions]) => [topic, new Set(partitions)])));
  }

  async #receive(payload: { topic: string; partition: number; message: R }): Promise<void> {
    const name = key(payload.topic, payload.partition);
    const offset = Number(payload.message.offset);
    const position = this.#owned.get(name);
    const isHandled = position && (await this.sink.receive(position, offset, payload.message));
    if (!isHandled && !this.#missed.has(name)) this.#missed.set(name, offset);
  }

  #resume({ guard: { topic, partition }, offset }: Position): void {
    // A seek also makes the client drop what it has fetched.
    if (offset !== undefined) this.consumer.seek({ topic, partition, offset: String(offset) });
    this.consumer.resume([{ topic, partitions: [partition] }]);
  }
}
