/** The cluster version in the meta group: when it may be raised, and which nodes may join. */
import { describe, expect, it } from 'vitest';
import { ByteReader, KNOWN_VERSIONS, type VersionRange } from '../../../../src/foundation/base/index.js';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeMetaState,
  encodeRaise,
  MetaMachine,
  upgradeTarget,
  type MetaOutcome,
  type MetaState,
} from '../../../../src/cluster/meta/index.js';
import { makeMetaEntry, makeRegistration, makeState } from '../../../support/loop/meta.js';

const OLD: VersionRange = { min: 1, max: 1 };
const BOTH: VersionRange = { min: 1, max: 2 };
const NEW: VersionRange = { min: 2, max: 3 };

/** Three nodes at version 1 that support the given version ranges. */
function cluster(...versions: VersionRange[]): MetaState {
  const state = makeState(versions.length);
  return {
    ...state,
    clusterVersion: 1,
    nodes: state.nodes.map((node, i) => ({ ...node, versions: versions[i] as VersionRange })),
  };
}

function reports(state: MetaState, node: number, versions: VersionRange): MetaOutcome {
  return applyMetaCommand(state, makeRegistration(`instance-${node}`, node, versions));
}

describe('raising the cluster version', () => {
  it('is rejected, naming the nodes, until every node supports the version', () => {
    let state = cluster(BOTH, OLD, OLD);
    expect(upgradeTarget(state)).toBe(2);
    const rejected = applyMetaCommand(state, encodeRaise(2));
    expect(rejected.state).toBe(state);
    expect(rejected.rejection).toMatch(
      /node 2 \(127.0.0.1:7602\) supports 1, node 3 \(127.0.0.1:7603\) supports 1/,
    );
    state = reports(reports(state, 2, BOTH).state, 3, BOTH).state;
    const raised = applyMetaCommand(state, encodeRaise(2));
    expect(raised.rejection).toBeUndefined();
    expect(raised.state).toEqual({ ...state, clusterVersion: 2, mapVersion: state.mapVersion + 1 });
    expect(decodeMetaState(encodeMetaState(raised.state))).toEqual(raised.state);
  });

  it('may be repeated, and never lowers it', () => {
    const state = applyMetaCommand(cluster(BOTH, BOTH, BOTH), encodeRaise(2)).state;
    expect(applyMetaCommand(state, encodeRaise(2))).toEqual({ state, nodeId: 0 });
    expect(applyMetaCommand(state, encodeRaise(1)).rejection).toMatch(
      /is at version 2 and can't be downgraded/,
    );
    expect(applyMetaCommand(state, encodeRaise(3)).rejection).toMatch(/node 1 .* supports 1 to 2/);
  });

  it('ignores removed nodes, and counts nodes that no longer support the version', () => {
    const state = cluster(BOTH, OLD, { min: 3, max: 9 });
    expect(applyMetaCommand(state, encodeRaise(2)).rejection).toMatch(/node 2.*node 3 .* supports 3 to 9/);
    const nodes = state.nodes.map((node) => (node.id === 1 ? node : { ...node, state: 'removed' as const }));
    expect(applyMetaCommand({ ...state, nodes }, encodeRaise(2)).state.clusterVersion).toBe(2);
    expect(upgradeTarget({ ...state, nodes })).toBe(2);
  });

  it('with malformed bytes changes nothing', () => {
    const state = cluster(BOTH);
    for (const bytes of [
      encodeRaise(2).subarray(0, 4),
      Uint8Array.of(...encodeRaise(2), 0),
      encodeRaise(0),
    ]) {
      expect(() => applyMetaCommand(state, bytes)).toThrow();
    }
  });
});

describe('a node’s report of its versions', () => {
  it('is rejected if its build does not support the version: a new node is not admitted, and a known one is unchanged', () => {
    const state = applyMetaCommand(cluster(BOTH, BOTH, BOTH), encodeRaise(2)).state;
    const joins = applyMetaCommand(state, makeRegistration('late', 9, OLD));
    expect(joins.state).toBe(state);
    expect(joins.rejection).toMatch(
      /at version 2, but the new node at 127.0.0.1:7609 supports 1; start it with a build that/,
    );
    const back = reports(state, 3, OLD);
    expect(back.state).toBe(state);
    expect(back.rejection).toMatch(
      /node 3 \(127.0.0.1:7603\) supports 1; start it with a build that supports version 2/,
    );
    expect(reports(cluster(OLD), 1, NEW).rejection).toMatch(/must be upgraded to version 2 first/);
  });

  it('and a raise are ordered by the log, so in either order every node supports the version', () => {
    const start = cluster(BOTH, BOTH, BOTH);
    const raiseFirst = applyMetaCommand(start, encodeRaise(2)).state;
    expect(reports(raiseFirst, 2, OLD).state.nodes[1]?.versions).toEqual(BOTH);
    const reportFirst = reports(start, 2, OLD).state;
    expect(reportFirst.mapVersion).toBe(start.mapVersion + 1);
    expect(applyMetaCommand(reportFirst, encodeRaise(2)).state.clusterVersion).toBe(1);
  });

  it('with the same versions changes nothing', () => {
    const state = cluster(BOTH, BOTH, BOTH);
    expect(reports(state, 2, BOTH)).toEqual({ state, nodeId: 2 });
  });
});

it('the caller gets a rejection as a failed result with a reason and a message', () => {
  const machine = new MetaMachine(() => undefined);
  const results: Uint8Array[] = [];
  const apply = (command: Uint8Array): void => {
    machine.apply(1, 1, makeMetaEntry([command]), {
      onResult: (_position, bytes, start, end) => void results.push(bytes.slice(start, end)),
    });
  };
  apply(encodeRaise(7));
  const r = new ByteReader(results[0] as Uint8Array);
  expect([r.u8(), r.u8(), r.string16(), r.u32(), r.remaining]).toEqual([
    7,
    31,
    'the cluster is still being created',
    0,
    0,
  ]);
  expect(machine.state.clusterVersion).toBe(0);
});

it('a new cluster gets the newest version that all of its nodes know, and so do its shards', () => {
  expect(makeState(3).clusterVersion).toBe(KNOWN_VERSIONS.max);
  expect(makeState(3).shards.map(({ initialClusterVersion }) => initialClusterVersion)).toEqual(
    Array(4).fill(KNOWN_VERSIONS.max),
  );
});
