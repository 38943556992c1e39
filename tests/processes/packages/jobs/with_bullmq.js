// BullMQ: a job whose worker says nothing for 10 seconds goes to another one.
const { Queue, Worker } = require('bullmq');
const { role, server, produce, done, log } = require('./record');

const connection = { ...server, db: 6, maxRetriesPerRequest: null };

if (role === 'produce') {
  const queue = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } }).on('error', log);
  produce((number) => queue.add('job', { number }));
} else {
  const options = { connection, lockDuration: 10_000, stalledInterval: 10_000, maxStalledCount: 10 };
  new Worker('jobs', async (job) => done(job.data.number), options).on('error', log);
}
