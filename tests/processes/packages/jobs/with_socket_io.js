// socket.io's streams adapter: one server broadcasts, and a client of another server receives.
const http = require('node:http');
const { setTimeout: sleep } = require('node:timers/promises');
const { createAdapter } = require('@socket.io/redis-streams-adapter');
const { Redis } = require('ioredis');
const { Server } = require('socket.io');
const { io: connect } = require('socket.io-client');
const { role, server, produce, done, log } = require('./record');

const listener = http.createServer();
const io = new Server(listener, { adapter: createAdapter(new Redis({ ...server, db: 8 }).on('error', log)) });

async function broadcast() {
  // A broadcast reaches only the clients that are connected.
  do await sleep(500);
  while ((await io.fetchSockets()).length === 0);

  // `emit` hides errors, so the outcome is taken from the adapter's write.
  const { adapter } = io.of('/');
  const publish = adapter.doPublish.bind(adapter);
  let outcome;
  adapter.doPublish = (message) => (outcome = publish(message));
  await produce((number) => {
    io.emit('job', number);
    return outcome;
  });
}

if (role === 'produce') {
  broadcast();
} else {
  listener.listen(0, '127.0.0.1', () => connect(`http://127.0.0.1:${listener.address().port}`).on('job', done));
}
