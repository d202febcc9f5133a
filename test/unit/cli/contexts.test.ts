/** Contexts are named clusters, which can be reached while any of their nodes is running. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { TlsFiles } from '../../../src/cli/runtime/cli-deps.js';
import type { ControlFailure } from '../../../src/foundation/ports/index.js';
import { FakeCluster, makeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';

const GONE: ControlFailure = { code: 'UNAVAILABLE', message: 'gone' };

let directory: string;
let tls: TlsFiles[] = [];
beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-contexts-'));
  tls = [];
});
afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true });
});

/**
 * Nodes n1 to n3 are running unless they are listed in `gone`. Returns the result and the addresses that were queried.
 */
async function run(line: string, gone: readonly string[] = []): Promise<RanCommand & { asked: string[] }> {
  const cluster = new FakeCluster(({ address, method }) => {
    if (!/^n[123]:1$/.test(address) || gone.includes(address)) return GONE;
    return method === 'status' ? { clusterId: 'c1' } : makeCluster();
  });
  const ran = await runCommand(
    line.split(' '),
    cluster,
    {},
    {
      findContextsFile: () => Promise.resolve(path.join(directory, 'some', 'contexts.json')),
      useTls: (files) => Promise.resolve(void tls.push(files)),
    },
  );
  return { ...ran, asked: cluster.asked.map(({ address }) => address) };
}

describe('a context', () => {
  it('finds the cluster after the node that the user named is gone', async () => {
    expect((await run('context set shop --endpoint n1:1')).out).toBe('shop is the current context\n');
    expect((await run('node list')).code).toBe(0);
    const { code, asked } = await run('node list', ['n1:1']);
    expect([code, asked.at(-1)]).toEqual([0, 'n2:1']);
    expect((await run('node list', ['n1:1', 'n2:1', 'n3:1'])).err).toContain(
      'no response from n1:1, n2:1, n3:1',
    );
  });

  it('uses TLS, with files that are found from any directory', async () => {
    await run('context set shop --endpoint n1:1 --tls-ca ca.crt');
    tls = [];
    await run('node list');
    expect(tls).toEqual([{ ca: path.resolve('ca.crt') }]);
    await run('node list --endpoint n3:1');
    expect(tls).toHaveLength(2);
    await run('node list --endpoint other:1');
    expect(tls).toHaveLength(2);
  });

  it('is the current one, the one of --context, or the one in the environment', async () => {
    await run('context set first --endpoint n1:1');
    await run('context set second --endpoint n2:1');
    expect((await run('node list')).asked.at(-1)).toBe('n2:1');
    vi.stubEnv('QUORATE_ENDPOINTS', 'n3:1');
    expect((await run('node list')).asked.at(-1)).toBe('n3:1');
    expect((await run('node list --context first')).asked.at(-1)).toBe('n1:1');
    vi.stubEnv('QUORATE_ENDPOINTS', undefined);
    vi.stubEnv('QUORATE_CONTEXT', 'first');
    expect((await run('node list')).asked.at(-1)).toBe('n1:1');
    const missing = await run('node list --context third');
    expect([missing.code, missing.err]).toEqual([
      2,
      expect.stringContaining('no context third; known contexts: first, second'),
    ]);
  });

  it('can be listed, chosen and removed', async () => {
    await run('context set first --endpoint n1:1');
    await run('context set second --endpoint n2:1 --tls');
    await run('context use first');
    expect((await run('context list')).out).toMatch(/^\* +first +n1:1 +no$\n^ +second +n2:1 +yes$/m);
    expect((await run('context remove first')).code).toBe(0);
    const kept = JSON.parse(readFileSync(path.join(directory, 'some', 'contexts.json'), 'utf8')) as unknown;
    expect(kept).toMatchObject({ current: '', contexts: { second: { endpoints: ['n2:1'] } } });
    expect((await run('context use first')).code).toBe(2);
  });
});
