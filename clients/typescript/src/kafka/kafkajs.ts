// Reads with kafkajs. It has no `assign`, so its consumer is the only member of a group in Kafka,
// gets all partitions, and pauses those of other processes.
import { key } from '../machine/partition.js';
import { firstFetch, type Position, type Reader, type Sink } from './reader.js';

/** The consumer restarts to look for new partitions after this time, then after twice as long. */
const REFRESH_MS = 5_000;
/** Of a broker's fetches after a reset, the second begins after it, and the third waits for `handle`. */
const FETCHES_AFTER_RESET = 3;

/** The consumer of kafkajs. */
export interface KafkaJs<R> {
  run(config: {
    autoCommit: false;
    eachMessage: (payload: { topic: string; partition: number; message: R }) => Promise<void>;
  }): Promise<void>;
  on(
    event:
      | 'consumer.group_join'
      | 'consumer.crash'
      | 'consumer.stop'
      | 'consumer.fetch'
      | 'consumer.fetch_start'
      | 'consumer.network.request',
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
  /** For each broker, the number of fetches since the last reset of an offset. */
  readonly #fetches = new Map<number, number>();
  /** The positions that were rereading at that reset. */
  #suspects: Position[] = [];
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
          consumer.on('consumer.fetch', ({ payload }) => {
            if (!this.#hasJoined) return;
            sink.recovered();
            this.#countFetch((payload as { nodeId: number }).nodeId);
          }),
          consumer.on('consumer.fetch_start', ({ payload }) => {
            const { nodeId } = payload as { nodeId: number };
            if (!this.#fetches.has(nodeId)) this.#fetches.set(nodeId, 0);
          }),
          // Without `autoCommit`, the client commits only to reset an offset that is out of range.
          consumer.on('consumer.network.request', ({ payload }) => {
            if ((payload as { apiName: string }).apiName === 'OffsetCommit') this.#noteReset();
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
    this.#fetches.clear();
    this.#suspects = [];
    this.consumer.pause(topics.map(([topic]) => ({ topic })));
    for (const position of this.#owned.values()) this.#resume(position);
    this.sink.layout(new Map(topics.map(([topic, partitions]) => [topic, new Set(partitions)])));
  }

  /** The client does not say which partition it has reset. */
  #noteReset(): void {
    this.#suspects = [...this.#owned.values()].filter(({ isRereading }) => isRereading);
    for (const broker of this.#fetches.keys()) this.#fetches.set(broker, 0);
  }

  /**
   * A reread record that has not arrived some fetches after a reset does not exist. The client may
   * now be waiting at the end, behind records that were not handled.
   */
  #countFetch(broker: number): void {
    if (this.#suspects.length === 0) return;
    this.#fetches.set(broker, (this.#fetches.get(broker) ?? 0) + 1);
    if (Math.min(...this.#fetches.values()) < FETCHES_AFTER_RESET) return;
    for (const position of this.#suspects.splice(0)) {
      if (!position.isRereading || this.#owned.get(position.guard.toString()) !== position)
        continue;
      position.isRereading = false;
      this.#resume(position);
    }
  }

  async #receive(payload: { topic: string; partition: number; message: R }): Promise<void> {
    const name = key(payload.topic, payload.partition);
    const offset = Number(payload.message.offset);
    const position = this.#owned.get(name);
    const isHandled = position && (await this.sink.receive(position, offset, payload.message));
    if (!isHandled && !this.#missed.has(name)) this.#missed.set(name, offset);
  }

  #resume(position: Position): void {
    const { topic, partition } = position.guard;
    const offset = firstFetch(position);
    // A seek also makes the client drop what it has fetched.
    if (offset !== undefined) this.consumer.seek({ topic, partition, offset: String(offset) });
    this.consumer.resume([{ topic, partitions: [partition] }]);
  }
}
