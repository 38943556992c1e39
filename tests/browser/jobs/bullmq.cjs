// Leaves a failed, a completed, a delayed and two waiting BullMQ jobs for record.py.

const { once } = require("node:events");
const { Queue, Worker } = require("bullmq");

async function main() {
  const options = { connection: { host: "127.0.0.1", port: Number(process.env.PORT) } };
  const queue = new Queue("video", options);
  await queue.add("transcode", { file: "<b>intro</b>.mov", height: 720 }, { attempts: 3 });
  await queue.add("thumbnail", { file: "talk.mp4" }, { priority: 1 });
  const work = async (job) => {
    if (job.name === "transcode") throw new Error("unsupported codec");
  };
  const worker = new Worker("video", work, options);
  await once(worker, "completed");
  await worker.close();
  await queue.add("first", { file: "a.mp4" });
  await queue.add("second", { file: "b.mp4" });
  await queue.add("publish", { file: "c.mp4" }, { delay: 3_600_000 });
  await queue.close();
  console.log(require("bullmq/package.json").version);
}

main();
