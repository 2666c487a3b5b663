// Prints a topic's values with @platformatic/kafka.

const { writeFileSync } = require('node:fs')
const { Consumer, FetchIsolationLevels } = require('@platformatic/kafka')

const { RCC_BOOTSTRAP, RCC_TOPIC, RCC_GROUP, RCC_RESET } = process.env
const stdout = 1 // process.stdout would queue what a full pipe does not take

async function consume () {
  const consumer = new Consumer({
    clientId: 'consume',
    bootstrapBrokers: [RCC_BOOTSTRAP],
    groupId: RCC_GROUP,
    isolationLevel: FetchIsolationLevels.READ_COMMITTED
  })
  const stream = await consumer.consume({ topics: [RCC_TOPIC], mode: 'committed', fallbackMode: RCC_RESET })
  process.once('SIGINT', () => stream.close().catch(fail))

  for await (const message of stream) {
    writeFileSync(stdout, JSON.stringify(message.value?.toString() ?? null) + '\n')
  }
  await consumer.close(true)
}

function fail (error) {
  console.error(error)
  process.exit(1)
}

consume().catch(fail)
