/** The command line: what is passed on, what is rejected with which exit code, and what is printed. */
import { describe, expect, it } from 'vitest';

import type { ServerRequest } from '../../../src/cli/index.js';
import type { ControlClient, ControlFailure } from '../../../src/foundation/ports/index.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { graphOf } from '../../support/runner/import-graph.js';

interface Ran extends RanCommand {
  readonly calls: { address: string; method: string; request: unknown; deadlineMs: number }[];
  readonly servers: ServerRequest[];
}

async function run(
  words: string[],
  reply: { failure?: ControlFailure; response?: unknown } = {},
): Promise<Ran> {
  const ran = { calls: [] as Ran['calls'], servers: [] as ServerRequest[] };
  const control: ControlClient = {
    call(address, method, request, deadlineMs, done) {
      ran.calls.push({ address, method, request, deadlineMs });
      queueMicrotask(() => done(reply.failure ?? null, (reply.response ?? null) as never));
    },
  };
  const deps = {
    readVersion: () => Promise.resolve('1.2.3'),
    runServer: (request: ServerRequest) => {
      ran.servers.push(request);
      return Promise.resolve(0);
    },
  };
  return { ...(await runCommand(words, control, {}, deps)), ...ran };
}

const ADDRESSES = { grpc: 'h:1', peer: 'h:2', resp: 'h:3', respMoved: 'h:5', respSentinel: '', http: 'h:4' };
const CLUSTER = { clusterId: 'c1', nodes: [{ id: 1, addresses: ADDRESSES }], shards: 16, replicas: 3 };

describe('usage', () => {
  it('an argument whose invalid bytes Node.js has replaced is rejected', async () => {
    expect(await run(['del', '--prefix', 'a\ufffd', '--yes'])).toMatchObject({
      code: 2,
      err: expect.stringContaining('argument 3 is not valid UTF-8'),
    });
  });

  it('errors exit with 2 and state what was expected', async () => {
    expect(await run(['sevrer'])).toMatchObject({
      code: 2,
      err: expect.stringContaining("unknown command 'sevrer'"),
    });
    expect(await run(['init', '--shard', '3'])).toMatchObject({
      code: 2,
      err: expect.stringContaining('--shard'),
    });
    expect(await run(['init', '--shards', '0'])).toMatchObject({
      code: 2,
      err: expect.stringContaining('from 1 to 4096'),
    });
    expect(await run(['init', '--wait', 'long'])).toMatchObject({
      code: 2,
      err: expect.stringContaining('30s'),
    });
    expect(await run(['status', '--endpoint', 'x'])).toMatchObject({
      code: 2,
      err: expect.stringContaining('HOST:PORT'),
    });
    expect((await run(['status', 'extra'])).code).toBe(2);
    expect((await run([])).code).toBe(2);
  });

  it('version and help exit with 0', async () => {
    expect(await run(['--version'])).toMatchObject({ code: 0, out: '1.2.3\n' });
    const help = await run(['server', '--help']);
    expect(help.code).toBe(0);
    expect(help.out).toContain('--raft-tick-ms <MS>');
    expect(help.out).toContain('--single');
    expect(help.out).toContain('Examples:');
    expect(help.out).not.toContain('watch-parent');
    expect((await run(['--help'])).out).toMatch(/dev .*server .*init .*status /s);
  });
});

describe('help', () => {
  it('of a group begins with an example of each of its commands, and `help` finds any command', async () => {
    const group = await run(['node', '--help']);
    expect(group.out).toMatch(/^Examples:\n {2}quorate node list .*quorate node remove 3\n\nUsage:/s);
    const inner = await run(['help', 'node', 'drain']);
    expect(inner).toMatchObject({ code: 0, out: (await run(['node', 'drain', '--help'])).out });
    expect((await run(['help'])).out).toContain('Exit codes: 0 success');
  });

  it('for the intended command is suggested after a usage error', async () => {
    expect((await run(['node', 'drain'])).err).toContain('next: run `quorate node drain --help`');
    expect((await run(['sevrer'])).err).toContain('next: `quorate --help`');
  });

  it('is fast: the command list loads almost nothing, and server flags load no schema', () => {
    // The entry point loads the command line after it has checked the version of Node.js.
    const list = new Set([...graphOf('src/quorate.ts', false), ...graphOf('src/cli/index.ts', false)]);
    const outside = [...list].filter((name) => !name.startsWith('src/cli/'));
    expect(outside.sort()).toEqual([
      'commander',
      'src/foundation/base/addresses/index.ts',
      'src/foundation/base/units/index.ts',
      'src/quorate.ts',
    ]);
    expect(list.size).toBeLessThan(14);
    const server = graphOf('src/cli/commands/server.ts', false);
    expect([...server].filter((name) => !name.startsWith('src/'))).toEqual(['commander']);
    expect(graphOf('src/cli/runtime/print-settings.ts', false)).toContain('zod');
  });
});

describe('server', () => {
  it('passes on exactly the settings that were given', async () => {
    const { servers, code } = await run([
      'server',
      '--data',
      'd',
      '--single',
      '--grpc',
      '127.0.0.1:1',
      '--log-sync',
      'false',
      '--limits-value-bytes-max',
      '1MiB',
    ]);
    expect(code).toBe(0);
    expect(servers).toEqual([
      {
        flags: new Map([
          ['data', 'd'],
          ['grpc', '127.0.0.1:1'],
          ['single', 'true'],
          ['log.sync', 'false'],
          ['limits.valueBytesMax', '1MiB'],
        ]),
        configPath: null,
        watchParent: false,
      },
    ]);
  });
});

describe('flags that are not for operators', () => {
  it('internal flags are not in the help', async () => {
    const { out } = await run(['server', '--help']);
    expect(out).toContain('--feed-bytes-max');
    expect(out).not.toContain('--internal');
  });
});

describe('listeners of a server', () => {
  it('may be given by repeating --resp', async () => {
    const { servers } = await run(['server', '--resp', 'a:1', '--resp', 'a:2,routing=moved']);
    expect(servers[0]?.flags.get('resp')).toBe('a:1 a:2,routing=moved');
  });
});

describe('init', () => {
  it('queries the endpoint and prints the cluster', async () => {
    const ran = await run(
      ['init', '--endpoint', 'h:1', '--shards', '4', '--replicas', '1', '--wait', '2s', '--allow-fewer'],
      { response: CLUSTER },
    );
    expect(ran.calls).toEqual([
      {
        address: 'h:1',
        method: 'init',
        request: { shards: 4, replicas: 1, waitMs: 2000, allowFewer: true },
        deadlineMs: 32_000,
      },
    ]);
    expect(ran.out).toContain('cluster c1: 1 node, 16 shards, 3 replicas per shard');
    expect(ran.out).toContain('node 1: gRPC h:1, RESP h:3, Redis Cluster h:5, HTTP h:4');
  });

  it('prints JSON when asked', async () => {
    const ran = await run(['init', '--json'], { response: CLUSTER });
    expect(JSON.parse(ran.out)).toEqual(CLUSTER);
  });

  it('reports a rejection with its exit code and the next step', async () => {
    const ran = await run(['init'], {
      failure: { code: 'ALREADY_INITIALIZED', message: 'h:1 is part of cluster c1' },
    });
    expect(ran).toMatchObject({
      code: 3,
      err: 'quorate: h:1 is part of cluster c1 (ALREADY_INITIALIZED)\n  next: `quorate status` shows the cluster\n',
      out: '',
    });
  });
});
