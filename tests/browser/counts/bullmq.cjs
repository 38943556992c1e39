// Runs BullMQ for counts.test.js.

const { Queue, Worker } = require("bullmq");

const options = { connection: { url: process.env.REDIS_URL } };

async function work() {
  const [queue, paused] = ["video", "paused"].map((name) => new Queue(name, options));
  await queue.add("done", {}, { removeOnComplete: { age: 100 } });
  for (const name of ["fails", "fails", "hangs", "waits"]) await queue.add(name, {});
  await queue.add("urgent", {}, { priority: 1 });
  await queue.add("later", {}, { delay: 3_600_000 });
  await paused.pause();
  await paused.add("waits", {});
  const run = async ({ name }) => {
    if (name === "fails") throw new Error("failed");
    if (name !== "hangs") return;
    console.log("busy");
    await new Promise(() => {});
  };
  new Worker("video", run, options);
}

async function count() {
  const counts = {};
  for (const name of ["video", "paused"]) {
    const queue = new Queue(name, options);
    const { paused = 0, ...states } = await queue.getJobCounts();
    const title = (await queue.isPaused()) ? `${name} paused` : name;
    counts[title] = { ...states, waiting: states.waiting + paused };
    await queue.close();
  }
  console.log(JSON.stringify(counts));
}

({ work, count })[process.argv[2]]();
