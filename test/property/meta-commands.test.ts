/**
 * Goal: retries and duplicates never change the meta group's results. An instance keeps its node id permanently, the
 * map version grows exactly when something changes, and a snapshot taken at any point leads to the same state. Method:
 * random commands, some repeated, on one state machine and on a twin restored from a snapshot.
 */
import { expect, test } from 'vitest';
import { ByteReader, Prng } from '../../src/foundation/base/index.js';
import { encodeBootstrap, MetaMachine } from '../../src/cluster/meta/index.js';
import { expectEqual } from '../support/expect-equal.js';
import { makeMetaEntry, makeRegistration, makeState } from '../support/loop/meta.js';
import { seedsToPlay } from '../support/runner/run-length.js';

function restored(from: MetaMachine): MetaMachine {
  const twin = new MetaMachine(() => undefined);
  const loader = twin.loader();
  const source = from.snapshot();
  for (let chunk = source.next(100); chunk !== null; chunk = source.next(100)) loader.push(chunk);
  loader.finish();
  return twin;
}

test('ids are stable, versions grow only on changes, and snapshots lead to the same state', () => {
  for (let seed = 1; seed <= seedsToPlay(40); seed++) {
    const prng = new Prng(seed);
    const machine = new MetaMachine(() => undefined);
    const ids = new Map<string, number>();
    const addresses = new Map<string, number>();
    let twin: MetaMachine | null = null;
    machine.apply(1, 1, makeMetaEntry([encodeBootstrap(makeState(prng.between(1, 5)))]), null);
    for (const node of machine.state.nodes) ids.set(node.instanceId, node.id);
    for (let index = 2; index < 100; index++) {
      const commands: Uint8Array[] = [];
      const expected: string[] = [];
      let changes = 0;
      for (let count = prng.between(0, 3); count > 0; count--) {
        if (prng.chance(0.1)) {
          commands.push(encodeBootstrap(makeState(3, 8, 3, 'other')));
          expected.push('');
          continue;
        }
        const instance = prng.chance(0.3) ? `instance-${prng.between(1, 5)}` : `n${prng.below(12)}`;
        const at = prng.chance(0.7) ? (addresses.get(instance) ?? 20) : prng.between(20, 30);
        const known = machine.state.nodes.find((node) => node.instanceId === instance);
        const before = addresses.get(instance) ?? Number(known?.addresses.grpc.split(':')[1]) - 7600;
        if (before !== at) changes++;
        addresses.set(instance, at);
        const command = makeRegistration(instance, at);
        for (let again = prng.chance(0.2) ? 2 : 1; again > 0; again--) {
          commands.push(command);
          expected.push(instance);
        }
      }
      const version = machine.state.mapVersion;
      const entry = makeMetaEntry(commands, 1000 + prng.below(1000));
      machine.apply(index, 1, entry, {
        onResult: (position, bytes, start, end) => {
          const r = new ByteReader(bytes, start, end);
          r.u8();
          const nodeId = r.u32();
          const instance = expected[position] as string;
          if (instance === '') return;
          const id = ids.get(instance) ?? nodeId;
          expectEqual(nodeId, id);
          ids.set(instance, id);
        },
      });
      twin?.apply(index, 1, entry, null);
      expect(machine.state.mapVersion, `seed ${seed}, index ${index}`).toBe(version + changes);
      if (twin !== null) {
        expectEqual(twin.state, machine.state);
        expectEqual(twin.stateHash(), machine.stateHash());
        expectEqual(twin.timestampMs(), machine.timestampMs());
      }
      if (twin === null && prng.chance(0.1)) twin = restored(machine);
    }
    expect(new Set(ids.values()).size).toBe(ids.size);
  }
});
