// BullMQ with several queues in database 0. Their hash tags put them into different shards. Where the nodes have shards, the workers are
// clients of Redis Cluster, and the producer is a plain one.
const { Queue, Worker } = require('bullmq');
const { Cluster } = require('ioredis');
const { role, server, produce, done, log } = require('./record');

const NAMES = ['{a}', '{b}', '{c}', '{d}'];
const connection = { ...server, maxRetriesPerRequest: null };

if (role === 'produce') {
  const open = (name) => new Queue(name, { connection, defaultJobOptions: { removeOnComplete: true } }).on('error', log);
  const queues = NAMES.map(open);
  produce((number) => queues[number % queues.length].add('job', { number }));
} else {
  for (const name of NAMES) {
    const client = process.env.SHARDS ? new Cluster([server]).on('error', log) : connection;
    const options = { connection: client, lockDuration: 10_000, stalledInterval: 10_000, maxStalledCount: 10 };
    new Worker(name, async (job) => done(job.data.number), options).on('error', log);
  }
}
