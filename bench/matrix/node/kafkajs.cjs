// Prints a topic's values with KafkaJS.

const { writeFileSync } = require('node:fs')
const { Kafka, logLevel } = require('kafkajs')

const { RCC_BOOTSTRAP, RCC_TOPIC, RCC_GROUP, RCC_RESET } = process.env
const stdout = 1 // process.stdout would queue what a full pipe does not take

async function consume () {
  const kafka = new Kafka({ brokers: [RCC_BOOTSTRAP], logLevel: logLevel.WARN })
  const consumer = kafka.consumer({ groupId: RCC_GROUP, readUncommitted: false })
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    if (!payload.restart) fail(payload.error)
  })
  process.once('SIGINT', () => consumer.disconnect().catch(fail))

  await consumer.connect()
  await consumer.subscribe({ topic: RCC_TOPIC, fromBeginning: RCC_RESET !== 'latest' })
  await consumer.run({
    eachMessage: async ({ message }) => {
      writeFileSync(stdout, JSON.stringify(message.value?.toString() ?? null) + '\n')
    }
  })
}

function fail (error) {
  console.error(error)
  process.exit(1)
}

consume().catch(fail)
