/** `quorate node show`: the status of a node, found by its address or by its number. */
import { describe, expect, it } from 'vitest';

import type { ControlClient, ControlFailure } from '../../../../src/foundation/ports/index.js';
import { runCommand, type RanCommand } from '../../../support/clients/command-line.js';

const ADDRESSES = { grpc: 'h:1', peer: 'h:2', resp: 'h:3', respMoved: 'h:5', respSentinel: '', http: 'h:4' };

interface Reply {
  readonly failure?: ControlFailure;
  readonly response?: unknown;
}

/** `reply` is either one response for all addresses, or a response per address. */
function run(words: string[], reply: Reply | Readonly<Record<string, Reply>>): Promise<RanCommand> {
  const control: ControlClient = {
    call(address, method, _request, _deadlineMs, done) {
      expect(method).toBe('status');
      const own = (address in reply ? (reply as Record<string, Reply>)[address] : reply) as Reply;
      queueMicrotask(() => done(own.failure ?? null, (own.response ?? null) as never));
    },
  };
  return runCommand(words, control);
}

describe('node show', () => {
  const replica = {
    group: 1,
    replica: 1,
    role: 'leader',
    term: 3,
    leaderNode: 1,
    commit: 9,
    applied: 9,
    suspect: null,
  };
  const response = {
    clusterId: 'c1',
    nodeId: 1,
    ready: false,
    missing: ['shard 2 has no leader'],
    json: JSON.stringify({ replicas: [replica] }),
  };

  it('prints a table', async () => {
    const { out } = await run(['node', 'show'], { response });
    expect(out).toContain('missing  shard 2 has no leader');
    expect(out).toMatch(/group +replica +role/);
    expect(out).toMatch(/1 +1 +leader +3 +1 +9 +9 +-/);
  });

  it('shows the addresses of its RESP listeners', async () => {
    const nodes = [
      { id: 2, resp: 'other:1' },
      { id: 1, ...ADDRESSES },
    ];
    const json = JSON.stringify({ replicas: [replica], nodes });
    const { out } = await run(['node', 'show'], { response: { ...response, json } });
    expect(out).toContain('resp     h:3\nresp     h:5 (routing=moved)\n');
    expect(out).not.toContain('other:1');
  });

  it('names what the node cannot serve', async () => {
    const json = JSON.stringify({ replicas: [replica], unserved: [0, 5] });
    expect((await run(['node', 'show'], { response: { ...response, json } })).out).toContain(
      'unserved meta, 5\n',
    );
  });

  it('names a disk that failed its checks', async () => {
    const printedWith = async (diskFailures: number): Promise<string> => {
      const json = JSON.stringify({ replicas: [replica], diskFailures });
      return (await run(['node', 'show'], { response: { ...response, json } })).out;
    };
    expect(await printedWith(0)).not.toContain('disk');
    expect(await printedWith(1)).toContain(
      'disk     failed its checks 1 time within a week; run quorate doctor for advice\n',
    );
  });

  it('prints all as JSON', async () => {
    const { out } = await run(['node', 'show', '--json'], { response });
    expect(JSON.parse(out)).toEqual({
      clusterId: 'c1',
      nodeId: 1,
      ready: false,
      missing: response.missing,
      replicas: [replica],
    });
  });

  it('reports that a node is waiting for a cluster', async () => {
    const { out } = await run(['node', 'show'], {
      response: { clusterId: '', nodeId: 0, ready: false, missing: [], json: '' },
    });
    expect(out).toContain('waiting to join a cluster');
  });

  it('fails with 5 when no node answers', async () => {
    expect(
      await run(['node', 'show'], { failure: { code: 'UNAVAILABLE', message: "h can't be reached" } }),
    ).toMatchObject({ code: 5 });
  });

  it('finds a node by its number through any other', async () => {
    const json = JSON.stringify({
      nodes: [
        { id: 1, grpc: 'h:1' },
        { id: 2, grpc: 'h:9' },
      ],
    });
    const replies = {
      'h:1': { response: { ...response, json } },
      'h:9': { response: { ...response, nodeId: 2 } },
    };
    expect((await run(['node', 'show', '2', '--endpoint', 'h:1'], replies)).out).toContain('node     2\n');
    const unknown = await run(['node', 'show', '3', '--endpoint', 'h:1'], replies);
    expect([unknown.code, unknown.err]).toEqual([2, expect.stringContaining('no node 3; known nodes: 1, 2')]);
  });
});
