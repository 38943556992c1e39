// Bee-Queue: a job whose worker says nothing for 5 seconds goes back into the queue.
const Queue = require('bee-queue');
const { role, server, produce, done, log } = require('./record');

const options = { redis: { ...server, db: 7 }, isWorker: role === 'work', removeOnSuccess: true };
const queue = new Queue('jobs', options).on('error', log);

if (role === 'produce') {
  // A queue that fails to get ready refuses jobs for ever. The rejection ends the program, which is then started again.
  queue.ready().then(() => produce((number) => queue.createJob({ number }).save()));
} else {
  queue.process(async (job) => done(job.data.number));
  queue.checkStalledJobs(5000, (error) => error && log(error));
}
