// What the Node.js programs share: their arguments, the producer's loop, and the record that `verdict.py` reads.
const fs = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');

const [role, addr, record] = process.argv.slice(2);
const [host, port] = addr.split(':');
const note = (event, job, why = '') => fs.appendFileSync(record, `${event} ${job} ${why}\n`);

// Sends a job about every second. Its number is the time in milliseconds.
async function produce(send) {
  for (;;) {
    const number = Date.now();
    try {
      await send(number);
      note('sent', number);
    } catch (error) {
      note('doubt', number, error.message.replaceAll('\n', ' '));
    }
    await sleep(500 + 1000 * Math.random());
  }
}

module.exports = {
  role,
  server: { host, port: Number(port) },
  produce,
  done: (number) => note('done', number),
  // For errors after which a package goes on by itself.
  log: (error) => console.error(error.message),
};
