// Runs members of the Node.js client in its argument. See ../README.md.

import console from 'node:console';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';

const library = await import(`./${process.argv[2]}.mjs`);

class Member {
  /** The records since the last command. */
  records = [];
  #owned = [];
  #isStopping = false;
  #stopped = Promise.withResolvers();
  #client;

  constructor(name, protocol, bootstrap, group, topic, ...pairs) {
    Object.assign(this, { name, protocol, brokers: bootstrap.split(','), group, topic });
    this.options = Object.fromEntries(pairs.map((pair) => pair.split('=')));
    this.reset = this.options.reset ?? 'earliest';
    this.commitsManually = this.options.commits === 'manual';
  }

  /** The settings of a classic member, which have the same names in both clients. */
  get timing() {
    const { session_ms, quick } = this.options;
    return {
      ...(session_ms && { sessionTimeout: Number(session_ms) }),
      ...(quick && { heartbeatInterval: 1_000 }),
    };
  }

  /** The last record of each partition. */
  get lastRecords() {
    return [...new Map(this.records.map((record) => [record.partition, record])).values()];
  }

  say(...words) {
    const text = words.join(' ').replaceAll('\n', ' ');
    console.log(`${process.hrtime.bigint()} ${this.name} ${text}`);
  }

  process(record) {
    this.say(
      this.#isStopping ? 'ignored' : 'record',
      record.partition,
      record.offset,
      record.value,
    );
    this.records.push(record);
  }

  own(partitions) {
    if (this.#isStopping) return;
    const revoked = this.#owned.filter((p) => !partitions.includes(p));
    const assigned = partitions.filter((p) => !this.#owned.includes(p));
    if (revoked.length > 0) this.say('revoked', ...revoked);
    if (assigned.length > 0) this.say('assigned', ...assigned);
    this.#owned = partitions;
  }

  /** The member ignores records from now on, while its client leaves the group. */
  stop() {
    this.own([]);
    this.#isStopping = true;
    this.#stopped.resolve();
  }

  async run() {
    while (!this.#isStopping) {
      this.say('subscribes');
      this.#client = this.protocol === 'transactions' ? produce(this) : library.consume(this);
      const error = await Promise.race([this.#client.crashed, this.#stopped.promise]);
      this.own([]);
      const restarts = error && this.options.restarts && library.isKnownCrash(error);
      if (error) this.say(restarts ? 'error' : 'failed', error);
      if (!restarts) this.stop();
      await this.#client.close().catch((error) => this.say('failed', error));
      if (restarts) await setTimeout(1000).then(() => this.say('restarted'));
    }
  }

  async execute(command) {
    try {
      if (this.protocol === 'transactions' || this.records.length > 0) {
        await (command === 'commit'
          ? this.#client.commit()
          : this.#client.copy(command === 'copy'));
      }
      this.records = [];
      this.say('done');
    } catch (error) {
      this.say('failed', error, error.errors);
    }
  }
}

/** Each commit is one transaction. A producer is replaced after an error. */
function produce(member) {
  let transact;
  return {
    crashed: new Promise(() => {}),
    async commit() {
      try {
        transact ??= await library.startTransactions(member);
        await transact();
      } catch (error) {
        transact = undefined;
        throw error;
      }
    },
    async close() {},
  };
}

const members = new Map();
// One member's failure must not stop the others. It shows as a stall in its group.
process.on('uncaughtException', console.error);
console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const [command, name, ...words] = line.split(' ');
  if (command === 'start') {
    const member = new Member(name, ...words);
    members.set(name, member);
    member
      .run()
      .catch((error) => member.say('failed', error))
      .finally(() => member.say('closed'));
  } else if (command === 'stop') {
    members.get(name).stop();
  } else {
    void members.get(name).execute(command);
  }
}
process.exit(0);
