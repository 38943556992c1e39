// clients.js PACKAGE WAY: the Node.js clients of trial.py.
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const [name, way] = process.argv.slice(2);
const nodes = process.env.NODES.split(",").map((host) => ({ host, port: Number(process.env.PORT) }));
const password = process.env.PASSWORD;
const tls = process.env.CA && { ca: readFileSync(process.env.CA) };
const report = (error) => console.error(new Date(), error);

function ioredis(more = {}) {
  const Redis = require("ioredis");
  const options = { password, tls, connectTimeout: 1000, socketTimeout: 10000, ...more };
  const ways = {
    sentinel: () =>
      new Redis({
        sentinels: nodes,
        name: "quorate",
        sentinelPassword: password,
        enableTLSForSentinelMode: Boolean(tls),
        sentinelTLS: tls,
        failoverDetector: true,
        ...options,
      }),
    cluster: () => new Redis.Cluster(nodes, { redisOptions: options }),
  };
  return (ways[way]?.() ?? new Redis({ ...nodes[0], ...options })).on("error", report);
}

const packages = {
  async ioredis() {
    const client = ioredis();
    return (key, number) => client.set(key, number);
  },

  async bullmq() {
    const { Queue, Worker } = require("bullmq");
    const connection = ioredis({ maxRetriesPerRequest: null });
    const work = async (job) => console.log(`done ${job.data.number}`);
    // A job whose reply was lost comes back when its lock has expired.
    new Worker("{jobs}", work, { connection, lockDuration: 10000, stalledInterval: 5000 }).on("error", report);
    const queue = new Queue("{jobs}", { connection }).on("error", report);
    return (_, number) => queue.add("job", { number });
  },

  async "node-redis"() {
    const { createClient, createCluster, createSentinel } = require("redis");
    const socket = { connectTimeout: 1000, ...(tls && { tls: true, ...tls }) };
    const options = { password, socket };
    const ways = {
      sentinel: () => createSentinel({ name: "quorate", sentinelRootNodes: nodes, nodeClientOptions: options, sentinelClientOptions: options }),
      cluster: () =>
        createCluster({
          rootNodes: nodes.map((node) => ({ socket: node })),
          defaults: options,
          topologyRefreshOnReconnectionAttemptStrategy: 500,
        }),
    };
    const client = ways[way]?.() ?? createClient({ password, socket: { ...socket, ...nodes[0] } });
    await client.on("error", report).connect();
    return (key, number) => client.set(key, String(number));
  },
};

packages[name]().then(async (write) => {
  for (let number = 1; ; number++) {
    try {
      await write(`${name}/${way}:${number}`, number);
      console.log(`ok ${number}`);
    } catch (error) {
      console.log(`error ${number} ${String(error).replace(/\s+/g, " ")}`);
    }
    await sleep(100);
  }
});
