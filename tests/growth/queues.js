// BullMQ with several queues, and a writer that is a client of Redis Cluster. Each line of the output says what was sent, done or refused.
// The arguments are the port of a machine that stays, and the names of the queues. Nothing more is sent once the input has ended.
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const { Cluster } = require('ioredis');

const [port, ...names] = process.argv.slice(2);
const server = { host: '127.0.0.1', port: Number(port) };
const plain = { ...server, maxRetriesPerRequest: null };
const note = (...words) => console.log(JSON.stringify(words));
const complain = (who) => (error) => note('error', who, error.message);
// No MOVED tells a client that its map is old.
const refreshed = { slotsRefreshInterval: 500, slotsRefreshTimeout: 10_000 };

let isOver = false;
process.stdin.on('end', () => (isOver = true)).resume();

async function repeat(who, pause, send) {
  for (let number = 1; !isOver; number++) {
    await send(number).catch(complain(who));
    await sleep(pause);
  }
}

for (const [at, name] of names.entries()) {
  const queue = new Queue(name, { connection: plain, defaultJobOptions: { removeOnComplete: true } }).on('error', complain('producer'));
  // The first queue is the hot one.
  repeat('producer', at === 0 ? 50 : 250, async (number) => {
    await queue.add('job', { number }, { delay: number % 10 === 0 ? 500 : 0 });
    note('sent', `${name} ${number}`);
  });
  const cluster = new Cluster([server], refreshed).on('error', complain('worker of Cluster'));
  for (const [who, connection] of [['plain worker', plain], ['worker of Cluster', cluster]]) {
    const options = { connection, lockDuration: 15_000, stalledInterval: 5_000, maxStalledCount: 10 };
    new Worker(name, async (job) => note('done', `${name} ${job.data.number}`), options).on('error', complain(who));
  }
}

const withoutRetries = { retryDelayOnFailover: 0, retryDelayOnClusterDown: 0, maxRedirections: 0, redisOptions: { autoResendUnfulfilledCommands: false } };
const writer = new Cluster([server], { ...refreshed, ...withoutRetries }).on('error', complain('writer of Cluster'));
repeat('writer of Cluster', 25, async (number) => {
  await writer.set(`cluster:${number}`, number);
  note('set', `cluster:${number}`, String(number));
});
