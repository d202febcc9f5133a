/**
 * Checks the project's structural rules. Each check runs on the sources, and on small trees that each break one rule,
 * which proves that the check can detect a violation. Each check must also fail on an empty tree.
 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import { checkDirectories } from './checks/directories.js';
import { checkImports } from './checks/imports.js';
import { checkPlatform } from './checks/platform.js';
import { checkPurity } from './checks/purity.js';
import { checkReplies } from './checks/replies.js';
import { checkShape } from './checks/shape.js';
import { checkShipped } from './checks/shipped.js';
import { checkSleeps } from './checks/sleeps.js';
import type { StructureCheck } from './checks/tree.js';
import { forgetSyntax, runCheck } from './checks/tree.js';
import { checkWords } from './checks/words.js';

interface Rule {
  readonly check: StructureCheck;
  readonly about: string;
  /** Maps each tree that breaks the rule to the problems that must be reported, each at least once. */
  readonly breaking: Readonly<Record<string, readonly string[]>>;
}

const RULES: Readonly<Record<string, Rule>> = {
  imports: {
    check: checkImports,
    about: 'a module imports only what its row names, through their index, without cycles',
    breaking: {
      'later-module': ['imports-of-replication/raft', 'imports-of-replication/group'],
      'store-sees-lua': ['imports-of-shard/store'],
      'driver-sees-kv': ['imports-of-replication/group', 'imports-of-replication/host'],
      'shard-parts-mixed': ['imports-of-shard/lua', 'imports-of-shard/protocol', 'imports-of-proxy'],
      circle: ['no-circle'],
      'type-of-later-module': ['imports-of-foundation/base'],
      'adapter-inside': ['imports-of-replication/host'],
      'past-the-index': ['through-the-index:'],
      'root-past-the-index': ['through-the-index-from-roots'],
      'root-imported': ['imports-of-server/node'],
      'ports-as-values': ['ports-as-types'],
      'client-sees-server': ['imports-of-client'],
      'second-entry-behind': [
        'through-the-index: src/client/index.ts',
        'through-the-index-from-roots: src/sdk.ts',
      ],
      'cache-codec-mixed': [
        'imports-of-foundation/cache-codec',
        'cache-codec-users: src/replication/codec',
        'cache-codec-users: src/replication/host',
      ],
      'client-sees-frames': ['imports-of-client'],
      'front-end-routes': ['front-ends-see-the-gateway-port'],
      'node-inside': ['node-at-the-edge'],
      'package-inside': ['packages-replication/storage'],
      'unlisted-module': ['every-file-is-in-a-module'],
      unresolvable: ['resolvable'],
    },
  },
  replies: {
    check: checkReplies,
    about: 'no front end discards, requeues or repeats a reply',
    breaking: {
      'front-end-decides': ['index.ts: ClientMemory', 'index.ts: isRepeat', 'port.ts: ResultStreams'],
    },
  },
  purity: {
    check: checkPurity,
    about: 'the pure modules compile without Node and without a browser',
    breaking: {
      impure: [
        "'setTimeout'",
        "'queueMicrotask'",
        "'console'",
        "'process'",
        "'performance'",
        "'crypto'",
        "'Buffer'",
      ],
    },
  },
  words: {
    check: checkWords,
    about:
      'clocks, randomness, timers, Node and promises stay at the edges, and state machines are deterministic',
    breaking: {
      'clock-in-core': ['Date', 'Math.random'],
      'order-in-core': ['sort() without', 'localeCompare', 'toLocaleString'],
      'world-inside': [
        'import of crypto',
        ':5: setTimeout',
        'setInterval',
        'setImmediate',
        'queueMicrotask',
        ':9: process',
        'globalThis.setTimeout',
        'Date',
        'performance',
        'Math.random',
        ':11: process',
      ],
      'promise-below-the-edge': ['async', 'await', 'Promise', 'then'],
    },
  },
  shape: {
    check: checkShape,
    about: 'files have a header, one subject, a specific name, and no leftovers',
    breaking: {
      'no-header': ['has no header comment'],
      leftovers: ['TODO'],
      'catch-all-name': ['name the file'],
      'default-export': ['enum Colour', 'namespace Inner', 'default export'],
      'too-long': ['1201 lines'],
    },
  },
  shipped: {
    check: checkShipped,
    about: 'shipped code imports no tests or scripts',
    breaking: { 'test-imported': ['chaos/run.ts imports test/support/helper.js'] },
  },
  platform: {
    check: checkPlatform,
    about: 'only the platform adapter depends on the operating system',
    breaking: {
      'linux-assumed': [
        'process.platform',
        "platform } from 'node:os'",
        '/proc',
        '/sys',
        'O_DSYNC',
        'detached:',
        "'HOME'",
      ],
    },
  },
  sleeps: {
    check: checkSleeps,
    about: 'no test sleeps for a fixed time to wait for something',
    breaking: {
      'fixed-sleep': [':2: setTimeout', ':6: setTimeout', 'scheduler.wait', 'waitForTimeout', ':9: sleep'],
    },
  },
  directories: {
    check: checkDirectories,
    about: "sibling subdirectories don't import each other in a cycle",
    breaking: {
      cycle: ['src/shard/kv/feed -> src/shard/kv/table -> src/shard/kv/state -> src/shard/kv/feed'],
    },
  },
};

const BREAKING = path.join('test', 'structure', 'breaking');

afterAll(forgetSyntax);

describe.each(Object.entries(RULES))('%s', (rule, { check, about, breaking }) => {
  let empty = '';
  beforeAll(() => {
    empty = mkdtempSync(path.join(os.tmpdir(), 'quorate-empty-'));
    mkdirSync(path.join(empty, 'src'));
  });
  afterAll(() => rmSync(empty, { recursive: true }));

  it(`holds in the sources: ${about}`, async () => {
    expect(await runCheck(check, '.')).toEqual([]);
  });

  it.each(Object.entries(breaking))('detects the violation in %s', async (tree, expected) => {
    const problems = await runCheck(check, path.join(BREAKING, rule, tree));
    for (const words of expected)
      expect(problems.filter((problem) => problem.includes(words))).not.toEqual([]);
  });

  it('fails if there is nothing to check', async () => {
    expect(await runCheck(check, empty)).toEqual(['no file was checked']);
    expect(await runCheck(check, path.join(empty, 'nowhere'))).toEqual(['no file was checked']);
  });
});

describe('the breaking trees', () => {
  it('are all used', () => {
    const used = Object.entries(RULES).flatMap(([rule, { breaking }]) => [rule, ...Object.keys(breaking)]);
    const there = readdirSync(BREAKING).flatMap((rule) => [rule, ...readdirSync(path.join(BREAKING, rule))]);
    expect(there.sort()).toEqual(used.sort());
  });
});
