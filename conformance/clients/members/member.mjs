// One member of a group: see README.md.
//
// usage: node member.mjs CLIENT PROTOCOL BOOTSTRAP GROUP TOPIC

import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'

const [client, protocol, bootstrap, group, topic] = process.argv.slice(2)
const brokers = bootstrap.split(',')
const instance = process.env.INSTANCE
const sessionTimeout = instance ? 45_000 : 10_000
const timing = process.env.DEFAULTS ? {} : { sessionTimeout, heartbeatInterval: 1_000 }
const maxWaitTime = 100
const transactionalId = `${group}-copy`
// With this CA the clients use TLS.
const ca = process.env.KAFKA_CA && readFileSync(process.env.KAFKA_CA, 'utf8')

console.log('subscribes', Date.now())
let assigned = ''
function assign(partitions) {
  const text = partitions.toSorted((a, b) => a - b).join(' ')
  if (text !== assigned) console.log('assigned', Date.now(), text)
  assigned = text
}

/** The records since the last commit. */
let records = []
function received(partition, offset, value, message) {
  records.push({ partition, offset, value, message })
  console.log('record', value.toString())
}

/** The last record of each partition. */
const last = () => [...new Map(records.map(r => [r.partition, r])).values()]
const offsets = () =>
  last().map(r => ({ topic, partition: r.partition, offset: BigInt(r.offset) + 1n }))
const copies = () => records.map(r => ({ topic: `${topic}-copy`, value: r.value }))

const clients = {
  async kafkajs() {
    const { Kafka, logLevel } = await import('kafkajs')
    const kafka = new Kafka({ brokers, ssl: ca && { ca }, logLevel: logLevel.ERROR })
    const consumer = kafka.consumer({ groupId: group, ...timing })
    consumer.on(consumer.events.GROUP_JOIN, e => assign(e.payload.memberAssignment[topic] ?? []))
    consumer.on(consumer.events.REBALANCING, () => assign([]))
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({
      autoCommit: false,
      eachMessage: async ({ partition, message }) => received(partition, message.offset, message.value)
    })
    const asText = () => offsets().map(o => ({ ...o, offset: o.offset.toString() }))
    let commits = 0
    consumer.on(consumer.events.COMMIT_OFFSETS, () => commits++)
    return {
      // Until the client has joined again, a commit fails, or does nothing and reports no error.
      commit: async () => {
        for (const before = commits; commits === before; await setTimeout(100)) {
          await consumer.commitOffsets(asText()).catch(e => console.error(e.message))
        }
      },
      copy: async isCommitted => {
        const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 })
        await producer.connect()
        const transaction = await producer.transaction()
        await transaction.send({ topic: `${topic}-copy`, messages: copies() })
        const topics = [{ topic, partitions: asText() }]
        await transaction.sendOffsets({ consumerGroupId: group, topics })
        await (isCommitted ? transaction.commit() : transaction.abort())
        await producer.disconnect()
      },
      close: () => consumer.disconnect()
    }
  },

  async 'platformatic-kafka'() {
    const { Consumer, Producer } = await import('@platformatic/kafka')
    const tls = ca ? { tls: { ca }, tlsServerName: true } : {}
    const consumer = new Consumer({
      ...tls,
      clientId: 'member',
      groupId: group,
      bootstrapBrokers: brokers,
      groupProtocol: protocol,
      maxWaitTime,
      // By default the client gives up after some seconds. Kafka may be away for 30 s and then
      // take 90 s to start.
      retries: 150,
      ...(instance ? { groupInstanceId: instance } : {}),
      ...(protocol === 'classic' ? timing : {})
    })
    const stream = await consumer.consume({
      topics: [topic],
      mode: 'committed',
      fallbackMode: 'earliest',
      autocommit: false
    })
    stream.on('data', m => received(m.partition, m.offset, m.value, m))
    // The client also delivers the records of a fetch that began before a rebalance. Such a fetch
    // has ended when the new assignment is reported.
    let previous, revoked
    const look = () => {
      const current = consumer.assignments ?? []
      if (current === previous && current !== revoked) assign(current.flatMap(a => a.partitions))
      previous = current
    }
    const timer = setInterval(look, 2 * maxWaitTime)
    consumer.on('consumer:group:rebalance', () => {
      revoked = consumer.assignments
      assign([])
    })
    return {
      commit: () => consumer.commit({ offsets: offsets().map(o => ({ ...o, leaderEpoch: 0 })) }),
      copy: async isCommitted => {
        const producer = new Producer({
          ...tls,
          clientId: 'member',
          bootstrapBrokers: brokers,
          transactionalId,
          idempotent: true
        })
        // Without these options the client names a producer, and Kafka calls it fenced.
        const transaction = await producer.beginTransaction({ producerId: -1n, producerEpoch: -1 })
        await transaction.send({ messages: copies() })
        await transaction.addConsumer(consumer)
        for (const { message } of last()) await transaction.addOffset(message)
        await (isCommitted ? transaction.commit() : transaction.abort())
        await producer.close()
      },
      close: async () => {
        clearInterval(timer)
        await stream.close()
        await consumer.close()
      }
    }
  }
}

/** Transactional producers. Each returns how to begin a transaction. */
const producers = {
  async kafkajs() {
    const { Kafka, logLevel } = await import('kafkajs')
    const kafka = new Kafka({ brokers, ssl: ca && { ca }, logLevel: logLevel.ERROR })
    const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    return () => producer.transaction()
  },

  async 'platformatic-kafka'() {
    const { Producer } = await import('@platformatic/kafka')
    const producer = new Producer({
      ...(ca ? { tls: { ca }, tlsServerName: true } : {}),
      clientId: 'member',
      bootstrapBrokers: brokers,
      transactionalId,
      idempotent: true
    })
    // With one port per broker, it would retry the address of a lost node forever.
    if (!ca) producer.on('client:performWithRetry:retry', () => producer.clearMetadata())
    return () => producer.beginTransaction({ producerId: -1n, producerEpoch: -1 })
  }
}

/** Each commit is one transaction. A producer is replaced after an error. */
async function transactions() {
  let begin
  return {
    commit: async () => {
      try {
        begin ??= await producers[client]()
        const transaction = await begin()
        const messages = [{ topic, value: Buffer.from('x') }]
        await transaction.send(client === 'kafkajs' ? { topic, messages } : { messages })
        await transaction.commit()
      } catch (error) {
        begin = undefined
        throw error
      }
    },
    close: () => {}
  }
}

const isProducer = protocol === 'transactions'
const member = await (isProducer ? transactions() : clients[client]())
for await (const command of createInterface({ input: process.stdin })) {
  if (command === 'close') break
  try {
    if (isProducer || records.length > 0) {
      await (command === 'commit' ? member.commit() : member.copy(command === 'copy'))
    }
    records = []
    console.log('done')
  } catch (error) {
    if (command !== 'commit') throw error
    console.error(`commit: ${error}`, error.errors?.join() ?? '')
    console.log('failed')
  }
}
assign([])
await member.close()
process.exit(0)
