/**
 * Goal: for any arguments or bytes, a registered command has exactly one result, and all replicas agree on it. An error
 * changes nothing, and a command adds no more memory than it declared. Method: recorded calls are mutated in random and
 * hostile ways, and applied to two state machines. One of them pauses whenever it can, and is repeatedly restored from
 * a checkpoint.
 */
import { expect, onTestFinished, test, vi } from 'vitest';
import { ByteWriter, Prng } from '../../../../src/foundation/base/index.js';
import { DATA_COMMAND_LIST, versionErrorOf, type Command, type Kv } from '../../../../src/shard/kv/index.js';
import { growthOf } from '../../../support/growth.js';
import { KvError, Tag } from '../../../../src/shard/protocol/index.js';
import { PACKED_BYTES_MAX, Records } from '../../../../src/shard/store/types/records.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import {
  checksMemoryItself,
  EXAMPLES,
  GARBAGE,
  requestOf,
} from '../../../unit/server/api/resp/recorded-calls.js';
import {
  chunksOf,
  cmd,
  encodeEntry,
  KvDriver,
  latin1,
  loadedFrom,
} from '../../../unit/shard/kv/kv-driver.js';
import { setRules } from '../../../unit/shard/kv/rules/rule-driver.js';

const OPTIONS = { valueBytesMax: 4096 };
const PAUSING = { ...OPTIONS, sliceSteps: 1 };
const ROUNDS = 140;
/** The most that a packed collection grows when it becomes a tree. This happens once, and no command declares it. */
const UNPACKING_BYTES_MAX = 3 * PACKED_BYTES_MAX;
const RULES = setRules(1, {
  'limited:': { bytesMax: 40 },
  'cold:': { bytesMax: 20, diskBytesMax: 1 << 20, ttlMs: 9000 },
});
const KEYS = ['k', 'a', 'limited:a', 'limited:b', 'cold:a', 'cold:b'];
const HOSTILE = [
  ...GARBAGE,
  '32767',
  '32768',
  '#4095',
  '2147483648',
  '9007199254740993',
  '*[^\\',
  'v'.repeat(4097),
  'k'.repeat(65_536),
];
const WORDS = [...new Set(EXAMPLES.flatMap(({ words }) => words.slice(1)))];
const EXAMPLES_OF = new Map(
  DATA_COMMAND_LIST.map((command) => [command, EXAMPLES.filter((each) => each.command === command)]),
);

function damagedCall(prng: Prng, command: Command): Uint8Array {
  const examples = EXAMPLES_OF.get(command) ?? [];
  const example = (): readonly string[] => prng.pick(examples).words;
  const word = (): string => prng.pick(prng.pick([HOSTILE, WORDS, KEYS, example()]));
  const words = [...example()];
  // Most commands on a collection get a key that has no other type.
  const group = command.definition?.group ?? '';
  const suffix = /^(list|hash|set|sorted-set|stream)$/.test(group) && prng.chance(0.85) ? group : '';
  for (const { firstAt, isCounted } of command.keys) {
    if (!isCounted && firstAt < words.length && prng.chance(0.7)) words[firstAt] = prng.pick(KEYS) + suffix;
  }
  for (let left = prng.below(3); left > 0; left--)
    words.splice(
      prng.between(1, words.length),
      prng.below(2),
      ...Array.from({ length: prng.pick([0, 1, 1, 1, 2, 20]) }, word),
    );
  const bytes = requestOf({ command, database: prng.pick([0, 0, 0, 1]), words });
  if (prng.chance(0.05)) bytes[prng.between(2, bytes.length - 1)] = prng.pick([0, 1, 127, 255]);
  if (prng.chance(0.03)) return bytes.slice(0, prng.between(4, bytes.length));
  return prng.chance(0.1) ? cmd.versioned(bytes) : bytes;
}

function resultOf(kv: Kv, index: number, entry: Uint8Array): string {
  const results: string[] = [];
  kv.apply(index, 1, entry, {
    onResult: (_position, bytes, start, end) => results.push(latin1(bytes.subarray(start, end))),
  });
  while (kv.isPaused) kv.continueApply();
  if (results.length !== 1) throw new Error(`${results.length} results`);
  return results[0] as string;
}

test.each([1, 2].slice(0, seedsToPlay(2)))(
  'mutated calls of every command have the same result on every replica (seed %i)',
  (seed) => {
    const prng = new Prng(seed);
    const leader = new KvDriver(OPTIONS);
    leader.run(RULES);
    const { kv } = leader;
    let twin = loadedFrom(chunksOf(kv), PAUSING);
    const fitsPacked = vi.spyOn(Records.prototype, 'fitsPacked');
    onTestFinished(() => fitsPacked.mockRestore());
    let index = 1;
    const errors = new Set<number>();
    const writers = new Set<Command>();
    for (let round = 0; round < ROUNDS; round++) {
      for (const command of DATA_COMMAND_LIST) {
        // Skip most commands that delete everything, so that the other commands have data to work on.
        if (command.isWrite && command.keys.length === 0 && prng.chance(0.8)) continue;
        const call = damagedCall(prng, command);
        const request = prng.chance(0.2) ? cmd.transaction([call]) : call;
        const { charge, itemCount, lastVersion } = kv;
        const { coldItems } = kv.figures();
        // Run the checks that a leader runs before it appends a request.
        versionErrorOf(request, 0, request.length, kv.clusterVersion);
        const { bytes, items } = growthOf(request, kv);
        kv.read(request, 0, request.length, leader.nowMs, new ByteWriter());

        const entry = encodeEntry((leader.nowMs += prng.below(20)), [request]);
        fitsPacked.mockClear();
        const result = resultOf(kv, ++index, entry);
        const unpackingBytes = fitsPacked.mock.results.some(({ value }) => value === false)
          ? UNPACKING_BYTES_MAX
          : 0;
        const resultAt = request !== call && result.charCodeAt(0) === Tag.array ? 5 : 0;
        const isError = result.charCodeAt(resultAt) === Tag.error;
        if (isError) errors.add(result.charCodeAt(resultAt + 1));
        if (kv.lastVersion !== lastVersion) writers.add(command);
        // A value that comes back from disk isn't declared. The shard checks its memory when it applies the command.
        const isDeclared = kv.figures().coldItems >= coldItems && !checksMemoryItself(command);
        // Each replica has its own random numbers for reads, whose results only their client sees.
        const isRandomRead = request === call && !command.isWrite && command.name.includes('rand');
        const twinResult = resultOf(twin, index, entry);
        const problem =
          (twinResult !== result &&
            !isRandomRead &&
            `the results differ: ${JSON.stringify([result, twinResult]).slice(0, 300)}`) ||
          (twin.stateHash() !== kv.stateHash() && 'the states differ') ||
          (isError && kv.lastVersion !== lastVersion && 'an error changed the state') ||
          (!(Number.isSafeInteger(bytes) && bytes >= 0) && `its growth is ${bytes}`) ||
          (isDeclared &&
            (kv.charge - charge > bytes + unpackingBytes || kv.itemCount - itemCount > items) &&
            'it added more than it declared');
        if (problem)
          expect.fail(`${command.name}: ${problem}: ${JSON.stringify(latin1(request.subarray(0, 300)))}`);
      }
      const restored = loadedFrom(chunksOf(twin), PAUSING);
      twin.close();
      twin = restored;
    }
    // Enough calls must remain valid after the mutations.
    expect(writers.size).toBeGreaterThan(0.8 * DATA_COMMAND_LIST.filter(({ isWrite }) => isWrite).length);
    expect([...errors]).toEqual(
      expect.arrayContaining([KvError.other, KvError.malformed, KvError.prefixFull]),
    );
  },
);
