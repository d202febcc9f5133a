/**
 * The measured process of the `types` suite: collection-child.mjs COUNT ARG... It applies the command COUNT times to
 * one shard, and prints the growth of resident memory in bytes. Runs with --expose-gc on the compiled code.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import {
  appendCommand,
  beginEntry,
  ByteWriter,
  finishEntry,
} from '../../../dist/src/foundation/base/index.js';
import { commandNamed, createKv, NO_FEED } from '../../../dist/src/shard/kv/index.js';
import { beginCall, putValue } from '../../../dist/src/shard/protocol/index.js';

const ENTRY_COMMANDS = 100;
const WARM_UP_COUNT = 30_000;

const [countText = '', name = '', ...args] = process.argv.slice(2);
const kv = createKv({ hashSeed: 42, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16_383, feed: NO_FEED });
const entry = new ByteWriter();
const command = new ByteWriter();
let index = 0;

/** A copy of `wordOf` from suites/types.ts, which this process must not load. */
function wordOf(word, n) {
  if (word === 'ELEMENT') return `e${String(n).padStart(15, '0')}`;
  return word === 'SCORE' ? String((n * 7919) % 1_000_003) : word;
}

function apply(commandName, count) {
  for (let first = 0; first < count; first += ENTRY_COMMANDS) {
    entry.reset();
    beginEntry(entry);
    for (let n = first; n < first + ENTRY_COMMANDS; n++) {
      command.reset();
      beginCall(command, commandNamed(commandName));
      for (const word of args) putValue(command, Buffer.from(wordOf(word, n)));
      appendCommand(entry, command.buffer, 0, command.length);
    }
    finishEntry(entry, 1_800_000_000_000 + index, ENTRY_COMMANDS);
    kv.apply(++index, 1, entry.take(), null);
  }
}

async function residentBytes() {
  for (let round = 0; round < 5; round++) {
    globalThis.gc();
    await sleep(150);
  }
  return process.memoryUsage.rss();
}

// The warm-up uses a different key, which isn't deleted.
args[0] = 'warm-up';
apply(name.toLowerCase(), WARM_UP_COUNT);
args[0] = 'measured';
const before = await residentBytes();
apply(name.toLowerCase(), Number(countText));
console.log((await residentBytes()) - before);
