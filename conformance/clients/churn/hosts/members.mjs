// Runs members of the Node.js client in its argument. ../host.py describes commands and events.
// Neither client waits for a rebalance callback, so these members ignore the durations.

import console from 'node:console';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';

const sessionTimeout = 30_000;

class Member {
  #owned = [];
  #isClosed = false;
  #stopped = Promise.withResolvers();

  constructor(name, protocol, bootstrap, group, topic, reset) {
    Object.assign(this, { name, protocol, brokers: bootstrap.split(','), group, topic, reset });
  }

  say(...words) {
    if (!this.#isClosed) this.#print(...words);
  }

  process(partition, offset) {
    this.#print(this.#isClosed ? 'ignored' : 'record', partition, offset);
  }

  #print(...words) {
    const text = words.join(' ').replaceAll('\n', ' ');
    console.log(`${process.hrtime.bigint()} ${this.name} ${text}`);
  }

  own(partitions) {
    const revoked = this.#owned.filter((p) => !partitions.includes(p));
    const assigned = partitions.filter((p) => !this.#owned.includes(p));
    if (revoked.length > 0) this.say('revoked', ...revoked);
    if (assigned.length > 0) this.say('assigned', ...assigned);
    this.#owned = partitions;
  }

  /** The member ignores records from now on, while its client leaves the group. */
  stop() {
    this.say('closed');
    this.#isClosed = true;
    this.#stopped.resolve();
  }

  /** `start` returns a promise for the client's fatal error, and a function that closes it. */
  async run({ start, mayRestart }) {
    while (!this.#isClosed) {
      const { crashed, close } = await start(this);
      const error = await Promise.race([crashed, this.#stopped.promise]);
      this.own([]);
      if (error) this.say('error', error);
      if (!error || !mayRestart(error)) this.stop();
      await close().catch(console.error);
      await setTimeout(1000);
      this.say('restarted');
    }
  }
}

async function startKafkajs(member) {
  const { Kafka, PartitionAssigners, logLevel } = (await import('kafkajs')).default;
  const { name, brokers, group, topic } = member;
  // The client calls `protocol` for every JoinGroup request. Not every rejoin emits an event.
  const assigner = (context) => {
    const roundRobin = PartitionAssigners.roundRobin(context);
    const protocol = (subscription) => {
      member.own([]);
      return roundRobin.protocol(subscription);
    };
    return { ...roundRobin, protocol };
  };
  // After a crash, the client leaves the group before it emits any event.
  const logCreator =
    () =>
    ({ log }) => {
      if (log.message.startsWith('Crash:')) member.own([]);
    };
  const kafka = new Kafka({ clientId: name, brokers, logLevel: logLevel.ERROR, logCreator });
  const consumer = kafka.consumer({
    groupId: group,
    sessionTimeout,
    partitionAssigners: [assigner],
    // A restart by the client itself can outlive `disconnect`.
    retry: { retries: 5, restartOnFailure: async () => false },
  });
  const { GROUP_JOIN, CRASH } = consumer.events;
  consumer.on(GROUP_JOIN, ({ payload }) => member.own(payload.memberAssignment[topic] ?? []));
  const started = (async () => {
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: member.reset === 'earliest' });
    await consumer.run({
      eachMessage: async ({ partition, message }) => member.process(partition, message.offset),
    });
  })();
  const crashed = new Promise((resolve) => {
    consumer.on(CRASH, ({ payload }) => resolve(payload.error));
    started.catch(resolve);
  });
  // A consumer that is disconnected while it starts joins anyway.
  return { crashed, close: () => started.finally(() => consumer.disconnect()) };
}

async function startPlatformatic(member) {
  const { Consumer } = await import('@platformatic/kafka');
  const consumer = new Consumer({
    clientId: member.name,
    groupId: member.group,
    bootstrapBrokers: member.brokers,
    groupProtocol: member.protocol,
    // The default of three retries does not outlast a node restart.
    retries: 30,
    ...(member.protocol === 'classic' ? { sessionTimeout } : {}),
  });
  // The client emits no event with its partitions.
  let assignments = null;
  Object.defineProperty(consumer, 'assignments', {
    get: () => assignments,
    set(next) {
      assignments = next;
      member.own((next ?? []).flatMap((assignment) => assignment.partitions));
    },
  });
  if (member.protocol === 'classic') consumer.on('consumer:group:rebalance', () => member.own([]));
  consumer.on('error', (error) => member.say('error', error, error.errors));
  const started = consumer.consume({
    topics: [member.topic],
    mode: 'committed',
    fallbackMode: member.reset,
    autocommit: 5000,
    maxWaitTime: 500,
  });
  const read = async () => {
    for await (const record of await started) member.process(record.partition, record.offset);
  };
  return {
    crashed: read().catch((error) => error),
    // If its last commit fails, `close` fails too, and the client stays in its group.
    close: () => started.finally(() => consumer.close(true).catch(() => consumer.close(true))),
  };
}

const clients = {
  kafkajs: {
    start: startKafkajs,
    // The client gives up if a connection closes while it looks for its coordinator.
    mayRestart: (error) =>
      error.retriable ||
      error.cause?.retriable ||
      /RetriesExceeded|Failed to find group coordinator/.test(error),
  },
  'platformatic-kafka': {
    start: startPlatformatic,
    mayRestart: (error) =>
      // The client fetches without an offset if it gains a partition during a Metadata request.
      error.message.includes('Cannot mix BigInt') ||
      // It ends its stream if lost connections have delayed a commit until after a rebalance.
      (error.message.startsWith('commit failed') &&
        error.findBy('code', 'PLT_KFK_NETWORK') &&
        error.findBy('apiId', 'ILLEGAL_GENERATION')),
  },
};
const members = new Map();
// One member's failure must not stop the others. It shows as a stall in its group.
process.on('uncaughtException', console.error);
console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const [command, name, ...settings] = line.split(' ');
  if (command === 'start') {
    members.set(name, new Member(name, ...settings));
    members
      .get(name)
      .run(clients[process.argv[2]])
      .catch((error) => console.error(name, error));
  } else {
    members.get(name).stop();
  }
}
process.exit(0);
