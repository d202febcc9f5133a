/** After `recover-meta`, the driver compares the shards with the map before it gives any of them a new epoch. */
import { expect, it } from 'vitest';

import { ByteWriter, NO_SLOTS } from '../../../../src/foundation/base/index.js';
import { SlotMigrationDriver } from '../../../../src/cluster/coordinator/slot-migrations/slot-migration-driver.js';
import type { CoordinatorPorts } from '../../../../src/cluster/coordinator/index.js';
import { createKv } from '../../../../src/shard/kv/index.js';
import { encodeSetOwnership, ENTRY_VERSION } from '../../../../src/shard/protocol/index.js';
import {
  applyMetaCommand,
  encodeAdoptShards,
  encodeBeginSlotMigration,
  encodeSlotMigrationStep,
  encodeMetaRecovered,
  encodePlanAction,
  isOwnershipUnconfirmed,
  openSlotMigration,
  ownershipOf,
  VERSION_GAP,
  type SlotMigrationPlan,
  type SlotMigrationStep,
  type MetaState,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';

const apply = (state: MetaState, command: Uint8Array): MetaState => applyMetaCommand(state, command).state;
const step = (state: MetaState, name: SlotMigrationStep): MetaState =>
  apply(state, encodeSlotMigrationStep(openSlotMigration(state) as SlotMigrationPlan, name));
const recovered = (state: MetaState): MetaState =>
  apply(state, encodeMetaRecovered(state, { ...state.metaGroup, configurationVersion: VERSION_GAP }));
const slotsOf = ({ shards }: MetaState): number[][] =>
  shards.map(({ firstSlot, lastSlot }) => [firstSlot, lastSlot]);

const founded = makeState(3, 2);
const slots = { firstSlot: 8192, lastSlot: 16_383 };
const copying = step(
  apply(founded, encodeBeginSlotMigration({ kind: 'merge', note: '', source: 2, target: 1, slots })),
  'start',
);
const committed = step(copying, 'commit');

/** Polls a driver once, with shards that have applied these maps. A shard without a map doesn't respond. */
function poll(state: MetaState, applied: readonly (MetaState | null)[]): MetaState {
  const askShard: CoordinatorPorts['askShard'] = (id, command, done) => {
    const map = applied[id - 1] ?? null;
    const shard = map?.shards[id - 1];
    if (map === null || shard === undefined) return done(Uint8Array.of(255));
    const kv = createKv({ hashSeed: 1, valueBytesMax: 1024, ...NO_SLOTS });
    const first = new ByteWriter(256);
    encodeSetOwnership(first, ownershipOf(map, shard));
    const entry = new ByteWriter(256);
    entry.u8(ENTRY_VERSION);
    entry.u64(1);
    entry.u32(2);
    for (const bytes of [first.view(), command]) {
      entry.u32(bytes.length);
      entry.bytes(bytes);
    }
    kv.apply(1, 1, entry.view(), {
      onResult: (position, bytes, start, end) => (position === 1 ? done(bytes.slice(start, end)) : undefined),
    });
  };
  const propose: CoordinatorPorts['propose'] = (command) => void (state = apply(state, command));
  const ports = { askShard, propose, isAlive: () => true, after: () => undefined };
  new SlotMigrationDriver(ports as unknown as CoordinatorPorts).poll(state, 0);
  return state;
}

it('a commit that only a shard knows of is repeated, and cannot be aborted', () => {
  const stale = recovered(copying);
  expect(applyMetaCommand(stale, encodePlanAction(1, 'abort')).rejection).toMatch(
    /may have already migrated/,
  );
  const repeated = poll(stale, [null, committed]);
  expect(slotsOf(repeated)).toEqual(slotsOf(committed));
  expect(isOwnershipUnconfirmed(repeated)).toBe(true);
});

it('nothing changes while a shard does not answer, or has keys that no plan explains', () => {
  const [stale, older] = [recovered(copying), recovered(founded)];
  expect(poll(stale, [null, copying])).toBe(stale);
  expect(poll(older, [committed, committed])).toBe(older);
});

it('an older map supplies a lost commit, but only until the shards have confirmed the recovered one', () => {
  const stale = recovered(founded);
  const adopted = apply(stale, encodeAdoptShards(committed));
  expect([slotsOf(adopted), openSlotMigration(adopted)]).toEqual([
    slotsOf(committed),
    openSlotMigration(committed),
  ]);
  // Scan cursors use this counter to detect a slot migration.
  expect(adopted.routingChanges).toBe(1);

  // Both shards are in an attempt that the map doesn't know about. New epochs end that attempt.
  const confirmed = poll(stale, [copying, copying]);
  expect(isOwnershipUnconfirmed(confirmed)).toBe(false);
  expect(confirmed.shards.map(({ epoch = 0 }) => epoch > VERSION_GAP)).toEqual([true, true]);
  expect(apply(confirmed, encodeAdoptShards(committed))).toBe(confirmed);
});
