/**
 * What must hold for every command in the registry. Each one is tried with all of its recorded calls (recorded-calls.ts), on a
 * shard that has the earlier writes of the recording. A new command needs no change here.
 */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { SLOT_COUNT, slotOfKey, type ErrorReason } from '../../../../../src/foundation/base/index.js';
import { WriteAdmission } from '../../../../../src/replication/shard-replica/memory/write-admission.js';
import { WriteBatchBuilder } from '../../../../../src/replication/group/writes/write-batch.js';
import { CommandContext } from '../../../../../src/shard/kv/commands/command-context.js';
import {
  beginScript,
  COMMAND_HEADER_BYTES,
  EncodedArguments,
  putValue,
} from '../../../../../src/shard/protocol/index.js';
import {
  DATA_COMMAND_LIST,
  encodeSetBudget,
  firstKeyAt,
  lastKeyAt,
  type Command,
  type KvOptions,
} from '../../../../../src/shard/kv/index.js';
import { growthOf } from '../../../../support/growth.js';
import { DRAIN_OVERDRAFT_BYTES } from '../../../../../src/shard/kv/rules/shard-rules.js';
import { freeAllTables } from '../../../../support/table-memory.js';
import { scriptOf, scriptRunner } from '../../../../support/script-engine.js';
import {
  chunksOf,
  cmd,
  encodeEntry,
  hashWithoutLinks,
  KvDriver,
  loadedFrom,
  restOf,
  type Shown,
} from '../../../shard/kv/kv-driver.js';
import { encoded } from '../../../shard/kv/rules/rule-driver.js';
import { KvGateway } from './kv-gateway.js';
import {
  checksMemoryItself,
  EXAMPLES,
  GARBAGE,
  isDraining,
  latin1Bytes,
  requestOf,
  type Call,
  type Example,
} from './recorded-calls.js';
import { multibulk, RespHarness } from './resp-harness.js';

const OPTIONS = { valueBytesMax: 8 * 1024 * 1024, scripts: scriptRunner };
const NOW_MS = new KvGateway(1).nowMs;
/** The only key that the user `restricted` may not touch. It is in the last slot, which `PARTIAL` lacks. */
const OTHER_KEY = keyInLastSlot();
const PARTIAL = { lastSlot: SLOT_COUNT - 2 };
const CALL = 'return redis.call(unpack(ARGV))';
const CALL_AND_FAIL = "redis.pcall(unpack(ARGV)) error('undo')";
/** Larger than the amount by which a script may exceed the memory budget. */
const FILLER = cmd.inDatabase(15, cmd.set('filler', new Uint8Array(1024 * 1024 + 1)));

function keyInLastSlot(): string {
  for (let i = 0; ; i++) if (slotOfKey(latin1Bytes(`!${i}`)) === SLOT_COUNT - 1) return `!${i}`;
}

const nameOf = ({ words }: Call): string => JSON.stringify(words.join(' ')).slice(0, 200);
const isError = (reply: Shown): boolean => typeof reply === 'string' && /^=?[-!]/.test(reply);
const withWord = (call: Example, at: number, word: string): Example => ({
  ...call,
  words: call.words.with(at, word),
});

// Helpers for shards.

const shards: KvDriver[] = [];

afterEach(() => {
  for (const { kv } of shards.splice(0)) kv.close();
  freeAllTables();
});

/** Each example's setup as a log entry, which is applied to many shards. */
const setupEntries = new WeakMap<Example['setup'], Uint8Array>();

function shardFor({ setup }: Example, options: Partial<KvOptions> = {}): KvDriver {
  const shard = new KvDriver({ ...OPTIONS, ...options }, NOW_MS);
  const entry = setupEntries.get(setup) ?? encodeEntry(NOW_MS, setup.map(requestOf));
  setupEntries.set(setup, entry);
  shard.applyEntry(entry);
  shards.push(shard);
  return shard;
}

function outcomeOf(shard: KvDriver, request: Uint8Array): { reply: Shown; hash: string } {
  return { reply: shard.run(request), hash: hashWithoutLinks(shard.kv) };
}

function inScript(source: string, { database, words }: Call): Uint8Array {
  const request = encoded((w) => {
    beginScript(w, false, 0, words.length, scriptOf(source));
    for (const word of words) putValue(w, latin1Bytes(word));
  });
  return cmd.inDatabase(database, request);
}

/** A script can't call an internal command, or a write that would have to reach all shards. */
function isForScripts({ definition, flags, isWrite, keys }: Command): boolean {
  return definition?.isInternal !== true && !flags.includes('noscript') && !(isWrite && keys.length === 0);
}

/** Sets a memory budget that is already used up. */
function fill(shard: KvDriver): KvDriver {
  shard.run(
    encoded((w) => encodeSetBudget(w, { version: 1, bytesMax: Math.max(1, shard.kv.charge), itemsMax: 0 })),
  );
  shard.kv.setEviction('none', 1);
  return shard;
}

/** Runs a request through a leader's write admission, and applies it if it is admitted. */
function propose(shard: KvDriver, request: Uint8Array): Shown {
  type Deps = ConstructorParameters<typeof WriteAdmission>;
  const replica = { kv: shard.kv, appliedIndex: 0 } as unknown as Deps[0];
  const host = { clock: { monoMs: () => 0 }, memoryPressures: new Map() } as unknown as Deps[1];
  let rejection = '';
  const sink = {
    onResult: () => undefined,
    onRejected: (_token: number, reason: ErrorReason) => void (rejection = `!${reason}`),
  };
  const builder = new WriteBatchBuilder();
  builder.add(request, 0, request.length, 0, sink, 0);
  const [batch] = new WriteAdmission(replica, host).admit([builder.close(NOW_MS)], NOW_MS);
  return batch === undefined ? rejection : (shard.applyEntry(batch.data)[0] as Shown);
}

// Helpers for keys.

function argumentsOfCall(call: Call): EncodedArguments {
  const request = requestOf(call);
  return new EncodedArguments().read(request, COMMAND_HEADER_BYTES + 2, request.length);
}

/** The arguments that the command's definition declares as keys. */
function declaredKeys(call: Call): number[] {
  const args = argumentsOfCall(call);
  return call.command.keys.flatMap((spec) =>
    [...call.words.keys()].filter(
      (at) =>
        at >= firstKeyAt(spec, args) &&
        at <= lastKeyAt(spec, args) &&
        (at - firstKeyAt(spec, args)) % spec.step === 0,
    ),
  );
}

/** The arguments that the command really looks up. */
function keysLookedUp(example: Example): number[] {
  const shard = shardFor(example);
  const find = vi.spyOn(CommandContext.prototype, 'find');
  shard.run(requestOf(example));
  const found = find.mock.calls.map(([keyAt]) => keyAt);
  find.mockRestore();
  return found;
}

// Helpers for clients.

/** A server with one shard, which has the example's earlier writes, and a client in the example's database. */
class Client {
  private readonly harness = new RespHarness({}, new KvGateway(1));
  private readonly stream = this.harness.connect();

  constructor({ setup, database }: Example) {
    const select = (number: number): string => multibulk('SELECT', String(number));
    const writes = setup.map((call) => select(call.database) + multibulk(...call.words));
    this.harness.ask(this.stream, writes.join('') + select(database));
  }

  get hash(): string {
    return this.harness.gateway.stateHash(1);
  }

  /**
   * Increases with every write. The state hash is unsuitable, because it also changes when the shard stores a script.
   */
  get lastVersion(): number {
    return this.harness.gateway.lastVersion(1);
  }

  ask(...words: readonly string[]): string {
    return this.harness.ask(this.stream, multibulk(...words));
  }

  /** The replies to the command and to EXEC. */
  askInMulti(words: readonly string[]): string {
    this.ask('MULTI');
    return this.ask(...words) + this.ask('EXEC');
  }

  logInWith(keyRule: string): this {
    const login =
      multibulk('ACL', 'SETUSER', 'restricted', 'on', 'nopass', '+@all', keyRule) +
      multibulk('AUTH', 'restricted', 'x');
    expect(this.harness.askAndWait(this.stream, login)).toBe('+OK\r\n+OK\r\n');
    return this;
  }
}

/** One example for each number of arguments and set of options, for the checks that try many variants of each. */
function ofEachForm(examples: readonly Example[]): Example[] {
  const formOf = ({ words }: Example): string =>
    words.map((word) => (/^[A-Z]+$/.test(word) ? word : '')).join();
  // Prefer the example with the most setup data.
  const sorted = examples.toSorted((a, b) => a.setup.length - b.setup.length);
  return [...new Map(sorted.map((example) => [formOf(example), example])).values()];
}

describe.each(DATA_COMMAND_LIST.map((command) => [command.name, command] as const))('%s', (name, command) => {
  const all = EXAMPLES.filter((example) => example.command === command);
  const examples = all.filter(({ succeeds }) => succeeds);
  const forms = ofEachForm(examples);
  const isInternal = command.definition?.isInternal === true;

  test('has examples, and its flags and key specs fit what they do', () => {
    const source = isInternal ? 'recorded-calls.ts' : 'a recording in test/data/resp';
    expect(examples.length, `add a successful call of ${name} to ${source}`).toBeGreaterThan(0);
    let hasWritten = false;
    const unusedSpecs = new Set(command.keys);
    for (const example of examples) {
      const [declared, used] = [declaredKeys(example), keysLookedUp(example)];
      expect(
        used.filter((at) => !declared.includes(at)),
        `keys of ${nameOf(example)} that no spec names`,
      ).toEqual([]);
      for (const spec of command.keys)
        if (used.includes(firstKeyAt(spec, argumentsOfCall(example)))) unusedSpecs.delete(spec);
      const shard = shardFor(example);
      // A marker changes the state, but no key.
      const progress = (): unknown => (name === 'watch-marker' ? shard.kv.heldBytes : shard.kv.lastVersion);
      const before = progress();
      shard.run(requestOf(example));
      hasWritten ||= progress() !== before;
    }
    expect([...unusedSpecs], 'key specs whose key no example looks up').toEqual([]);
    expect(hasWritten, 'whether an example changes something').toBe(command.isWrite);
  });

  test('with full memory, is rejected if it adds something, and runs if it cannot', () => {
    const needsMemory = command.isWrite && command.definition?.growth !== null;
    if (command.flags.includes('denyoom') && !isDraining(command))
      expect(needsMemory, 'a denyoom command has a growth').toBe(true);
    for (const example of examples) {
      const request = requestOf(example);
      const roomy = shardFor(example);
      const { charge, itemCount } = roomy.kv;
      const { bytes, items } = growthOf(request, roomy.kv);
      const reply = roomy.run(request);
      if (isDraining(command)) {
        expect(propose(fill(shardFor(example)), request), nameOf(example)).toEqual(reply);
        if (roomy.kv.charge <= charge || !forms.includes(example)) continue;
        const overdrawn = fill(shardFor(example));
        overdrawn.run(cmd.inDatabase(15, cmd.set('filler', new Uint8Array(2 * DRAIN_OVERDRAFT_BYTES))));
        expect(propose(overdrawn, request), nameOf(example)).toBe('-outOfMemory');
        continue;
      }
      if (!checksMemoryItself(command))
        expect(roomy.kv.charge - charge, `bytes added by ${nameOf(example)}`).toBeLessThanOrEqual(bytes);
      expect(roomy.kv.itemCount - itemCount, `items added by ${nameOf(example)}`).toBeLessThanOrEqual(items);

      const full = fill(shardFor(example));
      if (!needsMemory) expect(propose(full, request), nameOf(example)).toEqual(reply);
      if (roomy.kv.charge <= charge) continue;
      const hash = full.kv.stateHash();
      for (const each of [request, cmd.transaction([request])])
        expect(propose(full, each), nameOf(example)).toMatch(/^!(OUT_OF_MEMORY|TOO_LARGE)$/);
      expect(full.kv.stateHash()).toBe(hash);
      if (!isForScripts(command) || !forms.includes(example)) continue;
      full.run(FILLER);
      const { lastVersion } = full.kv;
      expect(propose(full, inScript(CALL, example)), nameOf(example)).toMatch(/^=-OOM/);
      expect(full.kv.lastVersion).toBe(lastVersion);
    }
  });

  test('with a key of another shard in any position, changes nothing', () => {
    for (const example of forms) {
      const shard = shardFor(example, PARTIAL);
      const hash = hashWithoutLinks(shard.kv);
      for (const at of declaredKeys(example)) {
        const foreign = withWord(example, at, OTHER_KEY);
        const rejected = { reply: '!STALE_MAP 0', hash };
        expect(outcomeOf(shard, requestOf(foreign)), nameOf(foreign)).toEqual(rejected);
        expect(
          outcomeOf(shard, cmd.transaction([cmd.set('k', 'new'), requestOf(foreign)])),
          nameOf(foreign),
        ).toEqual(rejected);
        if (!isForScripts(command)) continue;
        const { reply, ...after } = outcomeOf(
          shard,
          inScript('return redis.pcall(unpack(ARGV)).err', foreign),
        );
        expect([reply, after.hash], nameOf(foreign)).toEqual([expect.stringContaining('shard'), hash]);
      }
    }
  });

  test('with malformed arguments, has a reply, and changes nothing if that is an error', () => {
    const check = (example: Example, variants: readonly Call[]): void => {
      let shard = shardFor(example);
      for (const call of variants) {
        const { lastVersion, charge } = shard.kv;
        const request = requestOf(call);
        const { bytes } = growthOf(request, shard.kv);
        const reply = shard.run(request);
        if (!command.fitsArity(call.words.length))
          expect(reply, nameOf(call)).toMatch(/^-ERR wrong number of arguments/);
        if (shard.kv.lastVersion === lastVersion) continue;
        if (isError(reply)) expect.fail(`${nameOf(call)} wrote, and replied ${String(reply)}`);
        if (shard.kv.charge - charge > bytes && !checksMemoryItself(command))
          expect.fail(`${nameOf(call)} added more than its growth`);
        shard = shardFor(example);
      }
    };
    for (const example of all) if (!example.succeeds) check(example, [example]);
    for (const example of forms) {
      const { words } = example;
      const places = [...words.keys()].slice(1);
      check(example, [
        ...places.map((count) => ({ ...example, words: words.slice(0, count) })),
        ...[['garbage'], ['1', '1'], words.slice(1)].map((more) => ({
          ...example,
          words: [...words, ...more],
        })),
        ...places.flatMap((at) => GARBAGE.map((word) => withWord(example, at, word))),
      ]);
    }
  });

  test('inside a transaction, has the same reply and effect as alone', () => {
    for (const example of all) {
      const { reply, hash } = outcomeOf(shardFor(example), requestOf(example));
      expect(outcomeOf(shardFor(example), cmd.transaction([requestOf(example)])), nameOf(example)).toEqual({
        reply: [reply],
        // This command publishes only in a transaction, and the shard counts what it has published.
        hash: command.name === 'publish-with' ? (expect.not.stringContaining(hash) as string) : hash,
      });
    }
    for (const example of isInternal ? [] : forms) {
      const [alone, queued] = [new Client(example), new Client(example)];
      const reply = alone.ask(...example.words);
      expect([queued.askInMulti(example.words), queued.hash], nameOf(example)).toEqual([
        `+QUEUED\r\n*1\r\n${reply}`,
        alone.hash,
      ]);
    }
  });

  test('inside a script, has the same effect as alone, and none if the script then fails', () => {
    for (const example of examples) {
      const shard = shardFor(example);
      const before = hashWithoutLinks(shard.kv);
      const failed = outcomeOf(shard, inScript(CALL_AND_FAIL, example));
      expect(failed, nameOf(example)).toEqual({
        reply: expect.stringMatching(/^=-.*undo/) as string,
        hash: before,
      });
      const alone = isForScripts(command)
        ? outcomeOf(shardFor(example), requestOf(example))
        : { reply: '-rejected', hash: before };
      const { reply, hash } = outcomeOf(shard, inScript(CALL, example));
      expect([isError(reply), hash], nameOf(example)).toEqual([isError(alone.reply), alone.hash]);
    }
  });

  test('across a checkpoint, has the same reply and effect', () => {
    for (const example of examples) {
      const shard = shardFor(example);
      // The command runs while the checkpoint is being written, which must not see it.
      const checkpoint = shard.kv.snapshot();
      const outcome = outcomeOf(shard, requestOf(example));
      const restored = shardFor({ ...example, setup: [] });
      restored.kv.close();
      restored.kv = loadedFrom(restOf(checkpoint, 4096), OPTIONS);
      checkpoint.release();
      expect(outcomeOf(restored, requestOf(example)), nameOf(example)).toEqual(outcome);
      const later = loadedFrom(chunksOf(shard.kv), OPTIONS);
      expect(later.stateHash(), nameOf(example)).toBe(shard.kv.stateHash());
      later.close();
    }
  });

  if (isInternal) {
    test('is unknown to clients', () => {
      for (const example of forms)
        expect(new Client(example).ask(...example.words)).toMatch(/^-ERR unknown command/);
    });
    return;
  }

  test('with a forbidden key in any position, is denied: alone, in MULTI and in a script', () => {
    for (const example of command.keys.length > 0 ? forms : examples) {
      const client = new Client(example);
      client.ask('SET', OTHER_KEY, 'secret');
      const { lastVersion } = client.logInWith('~[^!]*');
      for (const at of declaredKeys(example)) {
        const { words } = withWord(example, at, OTHER_KEY);
        const replies = [
          client.ask(...words),
          client.askInMulti(words),
          client.ask('EVAL', CALL, '0', ...words),
        ];
        const denials = [
          /^-NOPERM/,
          /^-NOPERM.*\r\n-EXECABORT/,
          command.flags.includes('noscript')
            ? /^-ERR This Redis command is not allowed from script/
            : /^-ERR ACL failure in script: No permissions to access/,
        ];
        expect(replies, words.join(' ')).toEqual(
          denials.map((denial) => expect.stringMatching(denial) as string),
        );
      }
      if (command.keys.length === 0) {
        const { words } = example;
        const replies =
          client.ask(...words) + client.askInMulti(words) + client.ask('EVAL', CALL, '0', ...words);
        expect(replies, nameOf(example)).not.toContain(OTHER_KEY);
      }
      expect(client.lastVersion, nameOf(example)).toBe(lastVersion);
      if (command.keys.length > 0 && !example.words.includes(''))
        expect(client.ask(...example.words), nameOf(example)).not.toMatch(/^-NOPERM/);
    }
  });

  if (!command.isWrite) return;

  test('changes nothing for a user who may only read keys', () => {
    for (const example of forms) {
      const client = new Client(example).logInWith('%R~*');
      const { lastVersion } = client;
      client.ask(...example.words);
      client.askInMulti(example.words);
      client.ask('EVAL', CALL, '0', ...example.words);
      expect(client.lastVersion, nameOf(example)).toBe(lastVersion);
    }
  });
});
