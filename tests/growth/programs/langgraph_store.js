// Checks the main paths of LangGraph's store for JavaScript through a follower. `documents.py` runs this program.
// With the argument `turns`, it writes and reads items until standard input closes.
//
// `get` and `put` search for the words of a namespace, and use the first match without comparing its namespace. The ranking must therefore put
// ["team"] before ["team", "ada"]. No ranking helps if ["team"] has no item with the key, so these checks always write the parent first.
const { deepStrictEqual: expect, ok, AssertionError } = require('node:assert');
const { setTimeout: sleep } = require('node:timers/promises');
const { RedisStore } = require('@langchain/langgraph-checkpoint-redis/store');
const { createClient } = require('redis');

const { REDIS_URL, FOLLOWER_URL } = process.env;
const PAUSE_MS = 10;
// The store's Redis keys are random, so a server that returns matches in key order passes one round in two.
const ROUNDS = 20;
const TEAM = [['team'], ['team', 'ada'], ['team', 'ada', 'notes']];
// The cosine distances from "kitten" are 0.04 to "cat", 0.2 to "dog" and 1 to "car".
const VECTORS = { kitten: [0.96, 0.28, 0], cat: [1, 0, 0], dog: [0.6, 0.8, 0], car: [0, 0, 1] };
const INDEX = { dims: 3, embed: { embedDocuments: async (texts) => texts.map((text) => VECTORS[text]) } };

async function putAll(store, namespaces, key, version) {
  for (const namespace of namespaces) await store.put(namespace, key, { namespace, version });
}

async function expectAll(store, namespaces, key, version) {
  for (const namespace of namespaces) expect((await store.get(namespace, key))?.value, { namespace, version });
}

async function expectSeparate(store, namespaces) {
  for (let round = 0; round < ROUNDS; round++) {
    const key = `${namespaces.join('/')} ${round}`;
    for (const version of [1, 2]) {
      await putAll(store, namespaces, key, version);
      await expectAll(store, namespaces, key, version);
    }
  }
}

const CASES = {
  async the_store_separates_a_namespace_from_its_children(store) {
    await expectSeparate(store, TEAM);
  },

  async the_store_lists_filters_and_deletes_items(store) {
    for (const [age, key] of ['ann', 'bob', 'eve'].entries()) await store.put(['club', 'chess'], key, { age }, { ttl: 60 });
    await store.put(['club', 'golf'], 'ann', { age: 9 });
    const keys = async (options) => (await store.search(['club', 'chess'], options)).map((item) => item.key);
    expect(await keys(), ['eve', 'bob', 'ann']);
    expect(await keys({ offset: 1, limit: 1 }), ['bob']);
    expect(await keys({ filter: { age: { $lt: 2 } } }), ['bob', 'ann']);
    expect(await store.listNamespaces({ prefix: ['club'] }), [['club', 'chess'], ['club', 'golf']]);
    await store.delete(['club', 'chess'], 'ann');
    expect(await store.get(['club', 'chess'], 'ann'), null);
    expect((await store.get(['club', 'golf'], 'ann'))?.value, { age: 9 });
  },

  async the_store_returns_the_nearest_item_first(store) {
    // The store sends no SORTBY, and keeps the order of the reply.
    for (let round = 0; round < ROUNDS; round++) {
      const namespace = [`pets${round}x`];
      for (const text of ['car', 'dog', 'cat']) await store.put(namespace, text, { text });
      const found = await store.search(namespace, { query: 'kitten', limit: 2 });
      expect(found.map((item) => [item.key, item.score.toFixed(3)]), [['cat', '0.980'], ['dog', '0.900']]);
    }
  },
};

async function runCases() {
  const store = await RedisStore.fromConnString(FOLLOWER_URL, { index: INDEX });
  for (const [name, check] of Object.entries(CASES)) {
    try {
      await check(store);
      console.log(`ok: ${name}`);
    } catch (error) {
      console.log(`FAILED: ${name}\n${error.stack}`);
      process.exitCode = 1;
    }
  }
  await store.close();
}

// `fromConnString` registers no error listener, so Node.js would exit when a connection breaks.
async function connect(url) {
  const client = createClient({ url }).on('error', (error) => console.log(`reconnecting after: ${error.message}`));
  const store = new RedisStore(await client.connect());
  await store.setup();
  return store;
}

// Two stores use different nodes. In each turn, one store writes a new key to all three namespaces, and the other store reads the items.
async function takeTurns() {
  let isOver = false;
  process.stdin.on('end', () => (isOver = true)).resume();
  const stores = [await connect(REDIS_URL), await connect(FOLLOWER_URL)];
  const acknowledged = [];
  for (let turn = 1; !isOver; turn++) {
    try {
      for (const namespace of TEAM) {
        await putAll(stores[turn % 2], [namespace], `k${turn}`, turn);
        acknowledged.push([namespace, turn]);
      }
      await expectAll(stores[1 - (turn % 2)], TEAM, `k${turn}`, turn);
      console.log(`done ${turn}`);
    } catch (error) {
      if (error instanceof AssertionError || error instanceof TypeError) throw error;
      // The outcome of a failed write is unknown, so the turn is not repeated.
      console.log(`turn ${turn} has failed: ${error.message}`);
    }
    await sleep(PAUSE_MS);
  }
  for (const store of stores) {
    for (const [namespace, turn] of acknowledged) await expectAll(store, [namespace], `k${turn}`, turn);
    await store.close();
  }
  ok(acknowledged.length, 'the store has written no item');
  console.log(`LangGraph's store has kept all ${acknowledged.length} acknowledged items`);
}

// A rejected promise ends the process with status 1.
process.argv.includes('turns') ? takeTurns() : runCases();
