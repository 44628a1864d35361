// @platformatic/kafka, for host.mjs.

import { Buffer } from 'node:buffer';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import { Consumer, Producer } from '@platformatic/kafka';

const ca = process.env.KAFKA_CA && readFileSync(process.env.KAFKA_CA, 'utf8');
// Without these options the client names a producer, and Kafka calls it fenced.
const NO_PRODUCER = { producerId: -1n, producerEpoch: -1 };

function connection(member) {
  return {
    ...(ca && { tls: { ca }, tlsServerName: true }),
    clientId: member.options.client_id ?? 'member',
    bootstrapBrokers: member.brokers,
  };
}

function createProducer(member) {
  const transactionalId = `${member.group}-copy`;
  return new Producer({ ...connection(member), transactionalId, idempotent: true });
}

export function consume(member) {
  const { topic, options } = member;
  const maxWaitTime = options.quick ? 100 : 500;
  const consumer = new Consumer({
    ...connection(member),
    groupId: member.group,
    groupProtocol: member.protocol,
    maxWaitTime,
    // The default of three retries does not outlast a node restart. Kafka may be away for 30 s,
    // and then take 90 s to start.
    retries: Number(options.retries ?? 150),
    ...(options.instance && { groupInstanceId: options.instance }),
    ...(member.protocol === 'classic' && member.timing),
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
    topics: [topic],
    mode: 'committed',
    fallbackMode: member.reset,
    autocommit: member.commitsManually ? false : 5000,
    maxWaitTime,
  });
  const read = async () => {
    for await (const record of await started) member.process(record);
  };
  return {
    crashed: read().catch((error) => error),
    commit() {
      const offsets = member.lastRecords.map(({ partition, offset }) => {
        return { topic, partition, offset: offset + 1n, leaderEpoch: 0 };
      });
      return consumer.commit({ offsets });
    },
    async copy(isCommitted) {
      const producer = createProducer(member);
      const transaction = await producer.beginTransaction(NO_PRODUCER);
      const messages = member.records.map(({ value }) => ({ topic: `${topic}-copy`, value }));
      await transaction.send({ messages });
      await transaction.addConsumer(consumer);
      for (const record of member.lastRecords) await transaction.addOffset(record);
      await (isCommitted ? transaction.commit() : transaction.abort());
      await producer.close();
    },
    // If its last commit fails, `close` fails too, and the client stays in its group.
    close: () => started.finally(() => consumer.close(true).catch(() => consumer.close(true))),
  };
}

export const isKnownCrash = (error) =>
  // The client fetches without an offset if it gains a partition during a Metadata request.
  error.message.includes('Cannot mix BigInt') ||
  // It ends its stream if lost connections have delayed a commit until after a rebalance.
  (error.message.startsWith('commit failed') &&
    error.findBy('code', 'PLT_KFK_NETWORK') &&
    error.findBy('apiId', 'ILLEGAL_GENERATION'));

/** Returns a function that commits one transaction. */
export async function startTransactions(member) {
  const producer = createProducer(member);
  // With one port per broker, it would retry the address of a lost node forever.
  if (!ca) producer.on('client:performWithRetry:retry', () => producer.clearMetadata());
  return async () => {
    const transaction = await producer.beginTransaction(NO_PRODUCER);
    await transaction.send({ messages: [{ topic: member.topic, value: Buffer.from('x') }] });
    await transaction.commit();
  };
}
