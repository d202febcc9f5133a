/** `server --print-config` and `config check`: the effective settings, their sources, and all problems. */
import { expect, it } from 'vitest';

import type { ControlClient } from '../../../../src/foundation/ports/index.js';
import { loadSettings } from '../../../../src/foundation/settings/index.js';
import { runCommand } from '../../../support/clients/command-line.js';

const NOBODY: ControlClient = { call: () => expect.unreachable('no cluster is asked') };

it('the server prints what it would run with, and starts nothing', async () => {
  const runServer = (): Promise<number> => expect.unreachable('a node was started') as never;
  const words = ['server', '--raft-tick-ms', '100ms', '--print-config'];
  const ran = await runCommand(words, NOBODY, {}, { runServer });
  expect(ran).toMatchObject({ code: 0, err: '' });
  expect(ran.out).toMatch(/^raft\.tickMs: 100 +# flag --raft-tick-ms$/m);
  expect(ran.out).toMatch(/^shards: 1 +# default$/m);
  const { out } = await runCommand([...words, '--json'], NOBODY, {}, { runServer });
  const { settings } = JSON.parse(out) as { settings: unknown[] };
  expect(settings).toContainEqual({ name: 'raft.tickMs', value: 100, origin: 'flag' });
});

it('the check reads the given file, lists every problem, and exits with 2', async () => {
  const asked: (string | null)[] = [];
  const check = (words: string[], text: string): ReturnType<typeof runCommand> =>
    runCommand(
      ['config', 'check', ...words],
      NOBODY,
      {},
      {
        readSettings: ({ flags, configPath }) => {
          asked.push(configPath);
          return Promise.resolve(
            loadSettings({ flags, environment: {}, file: { name: 'q.yaml', text }, stored: null }),
          );
        },
      },
    );
  const bad = await check(['--config', 'q.yaml'], 'shard: 3\nraft:\n  tickMs: soon\n  electionTicks: 1\n');
  expect(bad).toMatchObject({ code: 2, out: '' });
  expect(bad.err).toContain('q.yaml: unknown setting shard; did you mean shards?');
  expect(bad.err).toContain('raft.tickMs (q.yaml): expected');
  expect(bad.err).toContain('raft.electionTicks (q.yaml): expected');
  const broken = await check([], 'raft: [');
  expect(broken.err).toMatch(
    /^quorate: q\.yaml: invalid YAML: [^\n]* at line 1, column \d+ \(INVALID_ARGUMENT\)\n {2}next: /,
  );
  const good = await check(['--json'], 'shards: 3\n');
  expect(good.code).toBe(0);
  const { settings } = JSON.parse(good.out) as { settings: unknown[] };
  expect(settings).toContainEqual({ name: 'shards', value: 3, origin: 'file' });
  expect(asked).toEqual(['q.yaml', null, null]);
});
