/** The log on real LevelDB and real files, with the corruption that the simulated disk imitates. */
import {
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { MetricsRegistry, Prng } from '../../../../../src/foundation/base/index.js';
import { crc32 } from '../../../../../src/adapters/hashes.js';
import { levelLog } from '../../../../../src/adapters/disk/level-store.js';
import { nodeFiles } from '../../../../../src/adapters/disk/node-files.js';
import { systemTimers } from '../../../../../src/adapters/system.js';
import type { Logger } from '../../../../../src/foundation/ports/index.js';
import { openLogStore, type LogStore } from '../../../../../src/replication/storage/index.js';
import { skipWithout } from '../../../../support/platforms/features.js';
import { SeededEntropy } from '../../../../sim/world/ports.js';
import { CONFIGURATION, groupOf, makeEntry } from '../harness.js';

const root = mkdtempSync(join(tmpdir(), 'quorate-log-'));
afterAll(() => rmSync(root, { recursive: true, force: true }));
let directories = 0;

const silent: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => silent,
};

const { logSizes, ...stores } = levelLog(256 * 1024);
/**
 * The entries of `makeLog` fill most of a generation of this size. After a restart, the log would relocate the entries
 * of an emptier generation in the background, and delete the files that the tests are about to damage.
 */
const GENERATION_BYTES = 128 * 1024;

function open(directory: string): Promise<LogStore> {
  return new Promise((resolve, reject) =>
    openLogStore(
      {
        directory,
        ...stores,
        logSizes: { ...logSizes, generationBytes: GENERATION_BYTES },
        entropy: new SeededEntropy(new Prng(1)),
        files: nodeFiles,
        crc32,
        clock: { wallMs: () => Date.now(), monoMs: () => performance.now() },
        timers: systemTimers,
        logger: silent,
        metrics: new MetricsRegistry(),
        sync: true,
      },
      (error, log) => (log ? resolve(log) : reject(error ?? new Error('nothing opened'))),
    ),
  );
}

const flush = (log: LogStore): Promise<void> =>
  new Promise((resolve, reject) => log.flush((error) => (error ? reject(error) : resolve())));
const close = (log: LogStore): Promise<void> =>
  new Promise((resolve, reject) => log.close((error) => (error ? reject(error) : resolve())));

/** 100 batches of one entry each, which wrap around the journal. The last one is only in the journal. */
async function makeLog(): Promise<string> {
  const directory = join(root, String(++directories));
  const log = await open(directory);
  log.createGroup(1, 11, CONFIGURATION);
  log.saveHardState(1, { term: 1, vote: 2, commit: 0 });
  for (let index = 1; index <= 100; index++) {
    // This entry bypasses the journal, so that no drain is due or in flight afterward.
    log.append(1, [makeEntry(index, 1, `entry ${index} `.padEnd(index === 99 ? 70_000 : 300))]);
    await flush(log);
  }
  await close(log);
  return directory;
}

/** Flips a bit where the file has this text, or else in its middle. */
function flip(file: string, text?: string): void {
  const bytes = readFileSync(file);
  const at = text === undefined ? bytes.length >> 1 : bytes.indexOf(text);
  bytes[at] = (bytes[at] as number) ^ 4;
  writeFileSync(file, bytes);
}

/** The files of a LevelDB store that have this extension. */
const filesOf = (store: string, ending: RegExp): string[] =>
  readdirSync(store)
    .filter((name) => ending.test(name))
    .map((name) => join(store, name));

describe('the log over LevelDB', () => {
  it('is complete after a clean shutdown', async () => {
    const log = await open(await makeLog());
    expect(groupOf(log, 1)).toMatchObject({ suspect: null, lastIndex: 100 });
    const entries = await new Promise((resolve) => log.fetch(1, 3, 6, 1e6, (_, found) => resolve(found)));
    expect(entries).toMatchObject([{ index: 3 }, { index: 4 }, { index: 5 }]);
    await close(log);
  });

  it('a bit is flipped in the middle of the state’s log file: suspect, even after one more restart', async () => {
    const directory = await makeLog();
    flip(filesOf(`${directory}/log/state`, /\.log$/)[0] as string);
    for (let i = 0; i < 2; i++) {
      const log = await open(directory);
      expect(groupOf(log, 1).suspect).toMatch(/^log batch \d+ is missing or corrupt/);
      expect(groupOf(log, 1).lastIndex).toBeLessThan(99);
      await close(log);
    }
  });

  it('a bit is flipped in an entry of a generation: suspect', async () => {
    const directory = await makeLog();
    const files = filesOf(`${directory}/log/entries-000001`, /\.(log|ldb)$/);
    for (const file of files) if (readFileSync(file).includes('entry 5 ')) flip(file, 'entry 5 ');
    const log = await open(directory);
    expect(groupOf(log, 1).suspect).toBe('log entry 1 is missing or corrupt');
    await close(log);
  });

  it('the last batch is corrupt although it was acknowledged: suspect', async () => {
    const directory = await makeLog();
    flip(`${directory}/log/journal`, 'entry 100 ');
    const log = await open(directory);
    expect(groupOf(log, 1).suspect).toBe('log batch 101 is missing or corrupt, but batch 101 was durable');
    await close(log);
  });

  it('opening the directory a second time fails with an error code', async () => {
    const directory = join(root, String(++directories));
    const log = await open(directory);
    await expect(open(directory)).rejects.toMatchObject({ code: 'LOCKED' });
    await close(log);
  });
});

describe('damage to a LevelDB file', () => {
  const HARMS: Record<string, (file: string) => void> = {
    missing: (file) => rmSync(file),
    empty: (file) => truncateSync(file, 0),
    'cut in half': (file) => truncateSync(file, statSync(file).size >> 1),
    zeroed: (file) => writeFileSync(file, new Uint8Array(statSync(file).size)),
    'has a flipped bit': (file) => flip(file),
  };
  const KINDS = { CURRENT: /^CURRENT$/, manifest: /^MANIFEST-/, table: /\.ldb$/, log: /\.log$/ };
  const cases = (store: string, kinds: (keyof typeof KINDS)[]) =>
    kinds.flatMap((kind) => Object.keys(HARMS).map((harm) => ({ store, kind, harm })));
  let original = '';

  // The second start turns the stores' logs into tables, and writes to the state's new log.
  beforeAll(async () => {
    original = await makeLog();
    await close(await open(original));
  });

  function copy(): string {
    const directory = join(root, String(++directories));
    cpSync(original, directory, { recursive: true });
    return directory;
  }

  function damage({ store, kind, harm }: ReturnType<typeof cases>[number]): string {
    const directory = copy();
    HARMS[harm]?.(filesOf(`${directory}/log/${store}`, KINDS[kind]).at(-1) as string);
    return directory;
  }

  it.for(cases('entries-000001', ['CURRENT', 'manifest', 'table']))(
    'a generation’s $kind is $harm: the replica is suspect',
    async (damaged) => {
      const log = await open(damage(damaged));
      expect(groupOf(log, 1).suspect).toMatch(/^log entry \d+ is missing or corrupt$/);
      await close(log);
    },
  );

  it.for(cases('state', ['CURRENT', 'manifest']))(
    'the state’s $kind is $harm: nothing is lost',
    async (damaged) => {
      const log = await open(damage(damaged));
      expect(groupOf(log, 1)).toMatchObject({ suspect: null, lastIndex: 100 });
      await close(log);
    },
  );

  // A flipped bit may hit a record that was overwritten later, which loses nothing.
  it.for(cases('state', ['table']).filter(({ harm }) => harm !== 'has a flipped bit'))(
    'the state’s table is $harm: the loss is recorded',
    async (damaged) => {
      const log = await open(damage(damaged));
      expect(log.hasLostBatches).toBe(true);
      expect(log.recovered.groups.filter(({ suspect }) => suspect === null)).toEqual([]);
      await close(log);
    },
  );

  it.for(['state', 'entries-000001'])(
    'a log file in %s can’t be opened: the start fails, and nothing is lost',
    async (store, context) => {
      skipWithout("Linux's build of LevelDB", context);
      const directory = await makeLog();
      const file = filesOf(`${directory}/log/${store}`, KINDS.log).at(-1) as string;
      const bytes = readFileSync(file);
      // Permissions don't stop root, but a link to itself does.
      rmSync(file);
      symlinkSync(file, file);
      await expect(open(directory)).rejects.toMatchObject({ code: 'ELOOP' });
      rmSync(file);
      writeFileSync(file, bytes);
      const log = await open(directory);
      expect(groupOf(log, 1)).toMatchObject({ suspect: null, lastIndex: 100 });
      await close(log);
    },
  );
});
