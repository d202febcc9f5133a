/** `quorate upgrade`: its requests, its output, and when it is rejected. */
import { describe, expect, it } from 'vitest';

import type { VersionRange } from '../../../../src/foundation/base/index.js';
import type {
  ControlClient,
  ControlFailure,
  UpgradeRequest,
} from '../../../../src/foundation/ports/index.js';
import { runCommand, type RanCommand } from '../../../support/clients/command-line.js';

interface Ran extends RanCommand {
  readonly asked: readonly {
    readonly address: string;
    readonly action: string;
    readonly deadlineMs: number;
  }[];
}

const OLD = { min: 1, max: 1 };
const NEW = { min: 1, max: 2 };

/** Runs the command in a cluster at version 1 whose nodes support these versions. */
async function run(
  words: string[],
  known: readonly VersionRange[],
  rejection?: ControlFailure,
  statusOf: (address: string) => object | null = () => ({}),
): Promise<Ran> {
  const asked: { address: string; action: string; deadlineMs: number }[] = [];
  const target = Math.max(...known.map(({ max }) => max));
  const control: ControlClient = {
    call(address, method, request, deadlineMs, done) {
      if (method === 'status') {
        const status = statusOf(address);
        const silence: ControlFailure = { code: 'UNAVAILABLE', message: 'no answer' };
        const reply = { nodeId: Number(address.at(-1)), json: JSON.stringify(status) };
        queueMicrotask(() =>
          done(status === null ? silence : null, status === null ? null : (reply as never)),
        );
        return;
      }
      expect(method).toBe('upgrade');
      const { action } = request as UpgradeRequest;
      asked.push({ address, action, deadlineMs });
      const failure = action === 'finish' ? (rejection ?? null) : null;
      const response = {
        clusterVersion: action === 'finish' ? target : 1,
        target,
        nodes: known.map((versions, i) => ({ id: i + 1, address: `h:${7601 + i}`, versions })),
        state: new Uint8Array(0),
      };
      queueMicrotask(() => done(failure, failure === null ? (response as never) : null));
    },
  };
  return { ...(await runCommand(['upgrade', ...words], control)), asked };
}

describe('upgrade status', () => {
  it('shows the current version, what each node supports, and the next step', async () => {
    const { code, out, asked } = await run(
      ['status', '--endpoint', 'h:9', '--timeout', '3s'],
      [NEW, OLD, NEW],
    );
    expect(code).toBe(0);
    expect(asked).toEqual([{ address: 'h:9', action: 'status', deadlineMs: 3000 }]);
    expect(out.split('\n')).toEqual([
      'version 1 is active',
      '  node 1  h:7601  supports 1 to 2',
      '  node 2  h:7602  supports 1',
      '  node 3  h:7603  supports 1 to 2',
      'to activate version 2, first restart node 2 with the newer build',
      '',
    ]);
    expect((await run(['status'], [NEW, NEW])).out).toMatch(
      /every node supports version 2; run `quorate upgrade finish`/,
    );
    expect((await run(['status'], [OLD])).out).toMatch(/no upgrade is in progress/);
  });

  it('prints JSON', async () => {
    const { out } = await run(['status', '--json'], [NEW, OLD]);
    expect(JSON.parse(out)).toEqual({
      clusterVersion: 1,
      target: 2,
      canFinish: false,
      nodes: [
        { id: 1, address: 'h:7601', min: 1, max: 2 },
        { id: 2, address: 'h:7602', min: 1, max: 1 },
      ],
      shardsBehind: [],
      silentNodes: [],
    });
  });

  it('lists the shards that have not reached the version, by leader, and the unresponsive nodes', async () => {
    const replica = (group: number, role: string, clusterVersion: number): object => ({
      group,
      role,
      clusterVersion,
    });
    const statusOf = (address: string): object | null => {
      if (address === 'h:7603') return null;
      if (address === 'h:7602') return { replicas: [replica(3, 'leader', 0), replica(2, 'leader', 0)] };
      return { replicas: [replica(1, 'leader', 1), replica(2, 'follower', 0)] };
    };
    const { out } = await run(['status'], [NEW, NEW, NEW], undefined, statusOf);
    expect(out.split('\n').slice(5)).toEqual([
      '  shard 2  is still at version 0',
      '  shard 3  is still at version 0',
      '  node 3  is not responding, so the versions of the shards that it leads are unknown',
      '',
    ]);
    const json = await run(['status', '--json'], [NEW, NEW, NEW], undefined, statusOf);
    expect(JSON.parse(json.out)).toMatchObject({
      shardsBehind: [
        { shard: 2, clusterVersion: 0 },
        { shard: 3, clusterVersion: 0 },
      ],
      silentNodes: [3],
    });
  });
});

describe('upgrade finish', () => {
  it('needs --yes when it cannot prompt', async () => {
    const asked = await run(['finish'], [NEW, NEW]);
    expect([asked.code, asked.asked.length]).toEqual([3, 1]);
    expect(asked.err).toMatch(
      /from version 1 to 2, and you can't roll back to older builds afterward: nothing was changed.*\n.*--yes/,
    );
    const { code, out } = await run(['finish', '--yes'], [NEW, NEW]);
    expect([code, out]).toEqual([0, 'version 2 is active; older builds are now rejected\n']);
  });

  it('does nothing when no newer version is supported', async () => {
    const { code, out, asked } = await run(['finish', '--yes'], [OLD, OLD]);
    expect([code, out, asked.length]).toEqual([0, 'nothing to finish: version 1 is already active\n', 1]);
  });

  it('passes on the rejection, with the node that is too old', async () => {
    const failure: ControlFailure = {
      code: 'UNSUPPORTED_VERSION',
      message:
        'not all nodes support version 2: node 2 (h:7602) supports 1. Upgrade those nodes, then finish the upgrade again',
    };
    const { code, err } = await run(['finish', '--yes'], [NEW, OLD], failure);
    expect(code).toBe(3);
    expect(err.startsWith(`quorate: ${failure.message} (UNSUPPORTED_VERSION)\n  next: `)).toBe(true);
  });
});
