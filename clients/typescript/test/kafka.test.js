// What is specific to the Kafka clients of Node.js, with a real Kafka. The rest is in ../../scenarios.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import kafkajs from 'kafkajs';
import { consume } from '../dist/kafka.js';
import { lacks, missing, recorder, Server, until } from './server.js';

const skip = missing || lacks('BATON_KAFKA');
const NATIVE = ['node-rdkafka', '@confluentinc/kafka-javascript'];
const noNative = skip || (!process.env.BATON_SOAK && 'a part of `npm run soak`');
const broker = process.env.BATON_KAFKA ?? '';
const kafka = new kafkajs.Kafka({ brokers: [broker], logLevel: kafkajs.logLevel.NOTHING });
const admin = kafka.admin();
const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
let server;
let topics = 0;

before(async () => {
  if (!skip) [server] = await Promise.all([Server.start(), admin.connect(), producer.connect()]);
});
after(() => server && Promise.all([server.stop(), admin.disconnect(), producer.disconnect()]));

/** A topic with one partition and the records a, b and c. Returns the options for `consume`. */
async function prepare(compression) {
  const topic = `node-${Date.now()}-${++topics}`;
  await admin.createTopics({ topics: [{ topic, numPartitions: 1 }], waitForLeaders: false });
  await server.declare(topic, 1);
  const batch = { topic, compression, messages: [...'abc'].map((value) => ({ value })) };
  await until(() => producer.send(batch).catch(() => false));
  return { group: topic, topic, servers: server.address, logger: recorder() };
}

async function connect(t, client, topic, reset = 'earliest') {
  if (client === 'kafkajs') {
    const consumer = kafka.consumer({ groupId: `${topic}-${Math.random()}`, maxWaitTimeInMs: 100 });
    t.after(() => consumer.disconnect());
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    return consumer;
  }
  const { KafkaConsumer } = (await import(client)).default;
  const settings = { 'bootstrap.servers': broker, 'group.id': topic, 'enable.auto.commit': false };
  const consumer = new KafkaConsumer(settings, { 'auto.offset.reset': reset });
  t.after(() => promisify(consumer.disconnect.bind(consumer))());
  await promisify(consumer.connect.bind(consumer))({});
  return consumer;
}

async function stored(group) {
  return (await server.call('GET', `/v1/groups/${group}/offsets`)).offsets[0]?.offset;
}

for (const client of ['kafkajs', ...NATIVE]) {
  const options = { skip: client === 'kafkajs' ? skip : noNative };

  test(`${client}: the start is stored before the first record is handled`, options, async (t) => {
    const settings = await prepare();
    const handle = async () => assert.fail(`stored: ${await stored(settings.group)}`);
    const consumer = await connect(t, client, settings.topic);
    await assert.rejects(consume(consumer, handle, settings), /stored: 0/);
    assert.deepEqual([await stored(settings.group), await server.owned(settings.group)], [0, []]);
  });

  test(`${client}: a partition that returns continues in order`, options, async (t) => {
    const settings = await prepare();
    const [seen, stop] = [[], new AbortController()];
    const handle = async (record, guard) => {
      seen.push(String(record.value));
      if (seen.length === 4) stop.abort();
      if (seen.length !== 2) return;
      // The partition is lost while the client has fetched the next record.
      const { members } = await server.call('GET', `/v1/groups/${settings.group}`);
      const member = `/v1/groups/${settings.group}/members/${members[0].member_id}`;
      await server.call('DELETE', `${member}?force=true`);
      await until(() => !guard.active);
      guard.check();
    };
    await server.shortenSessions(settings.group);
    const consumer = await connect(t, client, settings.topic);
    await consume(consumer, handle, { ...settings, signal: stop.signal });
    // The removed member could not store that it had handled a.
    assert.deepEqual(seen.slice(0, 2), ['a', 'b']);
    assert.ok(['ab', 'bc'].includes(seen.slice(2).join('')), seen.join());
  });
}

test('kafkajs: a crash rejects', { skip }, async (t) => {
  const { CompressionCodecs, CompressionTypes } = kafkajs;
  const { GZIP } = CompressionTypes;
  const settings = await prepare(GZIP);
  // As for a codec that is not installed.
  t.mock.method(CompressionCodecs, String(GZIP), CompressionCodecs[CompressionTypes.Snappy]);
  const consumer = await connect(t, 'kafkajs', settings.topic);
  const expected = { code: 'KAFKA_ERROR', message: /not implemented/ };
  await assert.rejects(consume(consumer, assert.fail, settings), expected);
  assert.deepEqual(await server.owned(settings.group), []);
});

for (const client of NATIVE) {
  test(`${client}: an offset out of range rejects`, { skip: noNative }, async (t) => {
    const settings = { ...(await prepare()), startOffset: () => 99 };
    const consumer = await connect(t, client, settings.topic, 'error');
    await assert.rejects(consume(consumer, assert.fail, settings), { code: 'KAFKA_ERROR' });
    assert.deepEqual(await server.owned(settings.group), []);
  });

  test(
    `${client}: it continues at the offset of its group in Kafka`,
    { skip: noNative },
    async (t) => {
      const settings = await prepare();
      const { topic } = settings;
      await admin.setOffsets({
        groupId: topic,
        topic,
        partitions: [{ partition: 0, offset: '1' }],
      });
      const handle = (record) => assert.fail(`first: ${record.value}`);
      await assert.rejects(
        consume(await connect(t, client, topic, 'latest'), handle, settings),
        /first: b/,
      );
    },
  );
}
