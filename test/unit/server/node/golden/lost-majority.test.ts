/**
 * Pins the first log entries of a replica that continues alone (docs/design/cluster.md#lost-majorities), for a shard and
 * for the meta group, in test/golden/lost-majority-v1.json. See also records.test.ts.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { createKv, encodeRecovered } from '../../../../../src/shard/kv/index.js';
import {
  encodeAdoptShards,
  encodeConfirmOwnership,
  encodeMetaRecovered,
  MetaMachine,
} from '../../../../../src/cluster/meta/index.js';
import { successorOf } from '../../../../../src/cluster/replicas/replica-replacement.js';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import type { StateMachine } from '../../../../../src/foundation/ports/index.js';
import { encodeEntry } from '../../../shard/kv/kv-driver.js';
import { MEMBERSHIP, resultsOf, snapshotOf, type Sample } from './samples.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../../golden/lost-majority-v1.json', import.meta.url), 'utf8'),
) as Record<string, Sample>;

const AT = { node: 2, replica: 1003, version: 1_048_577, term: 7, stampMs: 1_700_000_000_000 };
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const unhex = (sample: Sample | undefined): Uint8Array[] =>
  [sample ?? []].flat().map((text) => Uint8Array.from(Buffer.from(text, 'hex')));

function makeShard(): StateMachine {
  return createKv({ hashSeed: 7, valueBytesMax: 1024, firstSlot: 0, lastSlot: 5, initialClusterVersion: 7 });
}

function firstEntry(command: Uint8Array): Uint8Array {
  return successorOf({ ...AT, command }).entries[0]?.data ?? new Uint8Array(0);
}

/** Applies the entries to a new state machine, and returns its state and the results. */
function after(machine: StateMachine, entries: Uint8Array[], name: string): Record<string, Sample> {
  const results = resultsOf(machine, entries);
  return {
    [`${name} results`]: results,
    [`${name} snapshot`]: snapshotOf(machine),
    [`${name} state hash`]: machine.stateHash(),
  };
}

function samples(shard: Uint8Array[], meta: Uint8Array[]): Record<string, Sample> {
  return {
    'kv entries': shard.map(hex),
    ...after(makeShard(), shard, 'kv'),
    'meta entry': meta.map(hex),
    ...after(new MetaMachine(() => undefined), meta.slice(0, 1), 'meta'),
    ...after(new MetaMachine(() => undefined), meta, 'confirmed'),
  };
}

it('this build writes the pinned bytes', () => {
  const w = new ByteWriter();
  encodeRecovered(w, AT.stampMs);
  const members = {
    configurationVersion: AT.version,
    highestId: AT.replica,
    replicas: [{ replica: AT.replica, node: AT.node, isLearner: false }],
  };
  const known = encodeMetaRecovered(MEMBERSHIP.state, members);
  // Another node has the map of a slot migration that this replica missed.
  const { mapVersion, shards } = MEMBERSHIP.state;
  const epoch = mapVersion + 1;
  const older = {
    ...MEMBERSHIP.state,
    mapVersion: epoch,
    shards: shards.map((shard) => ({ ...shard, epoch })),
  };
  const confirmed = encodeEntry(AT.stampMs, [encodeAdoptShards(older), encodeConfirmOwnership(older)]);
  const written = samples([firstEntry(w.take())], [firstEntry(known), confirmed]);
  expect(written).toEqual(golden);
});

it('the bytes are readable: they give the same results and states', () => {
  expect(samples(unhex(golden['kv entries']), unhex(golden['meta entry']))).toEqual(golden);
});
