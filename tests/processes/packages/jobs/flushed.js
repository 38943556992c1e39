// BullMQ for `flushed.py`: a producer as fast as it can be, or a worker that is slower. The fourth argument is PREFIX:QUEUE.
const fs = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const { role, server, done, log } = require('./record');

const [record, place] = process.argv.slice(4);
const cut = place.lastIndexOf(':');
const name = place.slice(cut + 1);
const options = { prefix: place.slice(0, cut), connection: { ...server, maxRetriesPerRequest: null } };

async function produce() {
  const queue = new Queue(name, { ...options, defaultJobOptions: { removeOnComplete: true } }).on('error', log);
  for (let first = 0; ; first += 20) {
    const add = async (number) => {
      // Some wait in the sorted sets of delays and priorities, and not in the list.
      await queue.add('job', { number }, { delay: number % 7 ? 0 : 3000, priority: number % 5 ? 0 : 2 });
      fs.appendFileSync(record, `sent ${number}\n`);
    };
    // A busy machine causes elections. A job that fails then is not acknowledged.
    await Promise.all(Array.from({ length: 20 }, (_, at) => add(first + at).catch(log)));
  }
}

if (role === 'produce') {
  produce();
} else {
  const pace = role === 'drain' ? { concurrency: 32 } : { concurrency: 4 };
  const work = async (job) => {
    await sleep(role === 'drain' ? 0 : 50);
    done(job.data.number);
  };
  new Worker(name, work, { ...options, ...pace, lockDuration: 5000, stalledInterval: 5000, maxStalledCount: 10 }).on('error', log);
}
