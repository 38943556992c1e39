// bullmq.js producer|worker|slow: BullMQ for `application.py`, with default settings. `slow` runs one job until the input ends.
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');

const { hostname, port } = new URL(process.env.REDIS_URL);
const sentinels = [...process.env.SENTINELS.matchAll(/([^,]+):(\d+)/g)].map((match) => ({ host: match[1], port: Number(match[2]) }));
const options = () => ({ connection: sentinels.length > 0 ? { sentinels, name: 'jobs' } : { host: hostname, port: Number(port) } });
const complain = (error) => console.log(`ERROR ${error.message}`);
const openQueue = () => new Queue('mail', options()).on('error', complain);
const startWorker = (perform) => new Worker('mail', perform, options()).on('error', complain);

const roles = {
  async producer() {
    const queue = openQueue();
    for (;;) {
      const name = String(Date.now());
      await queue.add(name, [Number(name)]).then(() => console.log(`sent ${name}`), complain);
      await sleep(200);
    }
  },
  worker() {
    startWorker(async (job) => console.log(`done ${job.name}`));
  },
  async slow() {
    await openQueue().add('1', {});
    // A job can only be completed while its lock exists.
    startWorker(async (job) => {
      console.log(`sent ${job.name}`);
      await once(process.stdin.resume(), 'end');
    }).on('completed', (job) => console.log(`done ${job.name}`));
  },
};
roles[process.argv[2]]();
