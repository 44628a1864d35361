// kafkajs, for host.mjs.

import { readFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout } from 'node:timers/promises';
import kafkajs from 'kafkajs';

const { Kafka, PartitionAssigners, logLevel } = kafkajs;
const ca = process.env.KAFKA_CA && readFileSync(process.env.KAFKA_CA, 'utf8');

function connect(member) {
  const logCreator =
    () =>
    ({ log }) => {
      // After a crash, the client leaves the group before it emits any event.
      if (log.message.startsWith('Crash:')) member.own([]);
      member.say('error', log.message, log.error);
    };
  const { brokers, options } = member;
  const clientId = options.client_id;
  return new Kafka({ clientId, brokers, ssl: ca && { ca }, logLevel: logLevel.ERROR, logCreator });
}

async function startProducer(kafka, member) {
  const transactionalId = `${member.group}-copy`;
  const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  return producer;
}

export function consume(member) {
  const { group, topic } = member;
  // The client calls `protocol` for every JoinGroup request. Not every rejoin emits an event.
  const assigner = (context) => {
    const roundRobin = PartitionAssigners.roundRobin(context);
    const protocol = (subscription) => {
      member.own([]);
      return roundRobin.protocol(subscription);
    };
    return { ...roundRobin, protocol };
  };
  const kafka = connect(member);
  const consumer = kafka.consumer({
    groupId: group,
    ...member.timing,
    partitionAssigners: [assigner],
    // A restart by the client itself can outlive `disconnect`.
    ...(member.options.restarts && { retry: { retries: 5, restartOnFailure: async () => false } }),
  });
  const { GROUP_JOIN, CRASH, COMMIT_OFFSETS } = consumer.events;
  consumer.on(GROUP_JOIN, ({ payload }) => member.own(payload.memberAssignment[topic] ?? []));
  let commits = 0;
  consumer.on(COMMIT_OFFSETS, () => commits++);
  const started = (async () => {
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: member.reset === 'earliest' });
    await consumer.run({
      autoCommit: !member.commitsManually,
      eachMessage: async ({ partition, message }) => member.process({ partition, ...message }),
    });
  })();
  const offsets = () =>
    member.lastRecords.map(({ partition, offset }) => {
      return { topic, partition, offset: String(BigInt(offset) + 1n) };
    });
  return {
    crashed: new Promise((resolve) => {
      consumer.on(CRASH, ({ payload }) => payload.restart || resolve(payload.error));
      started.catch(resolve);
    }),
    // Until the client has joined again, a commit fails, or does nothing and reports no error.
    async commit() {
      for (const before = commits; commits === before; await setTimeout(100)) {
        await consumer.commitOffsets(offsets()).catch((error) => member.say('error', error));
      }
    },
    async copy(isCommitted) {
      const producer = await startProducer(kafka, member);
      const transaction = await producer.transaction();
      const messages = member.records.map(({ value }) => ({ value }));
      await transaction.send({ topic: `${topic}-copy`, messages });
      const topics = [{ topic, partitions: offsets() }];
      await transaction.sendOffsets({ consumerGroupId: group, topics });
      await (isCommitted ? transaction.commit() : transaction.abort());
      await producer.disconnect();
    },
    // A consumer that is disconnected while it starts joins anyway.
    close: () => started.finally(() => consumer.disconnect()),
  };
}

/** The client gives up if a connection closes while it looks for its coordinator. */
export const isKnownCrash = (error) =>
  error.retriable ||
  error.cause?.retriable ||
  /RetriesExceeded|Failed to find group coordinator/.test(error);

/** Returns a function that commits one transaction. */
export async function startTransactions(member) {
  const producer = await startProducer(connect(member), member);
  return async () => {
    const transaction = await producer.transaction();
    await transaction.send({ topic: member.topic, messages: [{ value: 'x' }] });
    await transaction.commit();
  };
}
