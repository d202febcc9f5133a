/**
 * Pins the encoding of entries, commands, results, snapshots and node values. This build must write exactly the bytes
 * in test/golden/state-v1.json and meta-v10.json, and those bytes must produce the same state. A layout change needs a
 * new version byte and a new golden file.
 */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { ByteReader } from '../../../../../src/foundation/base/index.js';
import { skipResult } from '../../../../../src/shard/protocol/index.js';
import type { StateMachine } from '../../../../../src/foundation/ports/index.js';
import {
  decodeMembership,
  decodeNumber,
  decodeRejection,
  decodeText,
  mergeHints,
  VALUE_BOOT,
  VALUE_FENCE,
  VALUE_HINTS,
  VALUE_INSTANCE,
  VALUE_MEMBER,
  VALUE_REJECTION,
} from '../../../../../src/cluster/membership/node-identity.js';
import { LeaderHints } from '../../../../../src/foundation/topology/index.js';
import {
  BOOT_NUMBER,
  makeKv,
  makeMeta,
  makeMetaSamples,
  makeSamples,
  MEMBERSHIP,
  REJECTION,
  resultsOf,
  snapshotOf,
  type Sample,
} from './samples.js';

function readGolden(name: string): Record<string, Sample> {
  return JSON.parse(readFileSync(new URL(`../../../../golden/${name}`, import.meta.url), 'utf8')) as Record<
    string,
    Sample
  >;
}

const golden = readGolden('state-v1.json');
const goldenMeta = readGolden('meta-v10.json');

/** The parts of a sample. */
function bytesOf(name: string, from = golden): Uint8Array[] {
  return [from[name] ?? []].flat().map((part) => Uint8Array.from(Buffer.from(part, 'hex')));
}

function only(name: string, from = golden): Uint8Array {
  return bytesOf(name, from)[0] ?? new Uint8Array(0);
}

function load(machine: StateMachine, name: string, from = golden): void {
  const loader = machine.loader();
  for (const chunk of bytesOf(name, from)) loader.push(chunk);
  loader.finish();
}

describe('bytes of state machines and nodes, version 1', () => {
  it('are what this program writes', () => {
    expect(makeSamples()).toEqual(golden);
  });

  it('are readable: entries of a shard give the same results and state', () => {
    const kv = makeKv();
    expect(resultsOf(kv, bytesOf('kv entries'))).toEqual(golden['kv results']);
    expect(kv.stateHash()).toBe(golden['kv state hash']);
  });

  it('are readable: a shard’s snapshot gives the same state', () => {
    const kv = makeKv();
    load(kv, 'kv snapshot');
    expect(kv.stateHash()).toBe(golden['kv state hash']);
    expect(snapshotOf(kv)).toEqual(golden['kv snapshot']);
  });

  it('are readable: results and node values', () => {
    const reader = new ByteReader(only('other results'));
    skipResult(reader);
    skipResult(reader);
    expect(reader.remaining).toBe(0);
    expect(decodeText(only(VALUE_INSTANCE))).toBe('instance-a');
    expect(decodeNumber(only(VALUE_BOOT))).toBe(BOOT_NUMBER);
  });
});

describe('bytes of the meta group, and more node values', () => {
  it('are what this program writes', () => {
    expect(makeMetaSamples()).toEqual(goldenMeta);
  });

  it('are readable: entries and snapshot give the same state, with commands of every kind', () => {
    const meta = makeMeta();
    expect(resultsOf(meta, bytesOf('meta entry', goldenMeta))).toEqual(goldenMeta['meta results']);
    expect(meta.stateHash()).toBe(goldenMeta['meta state hash']);
    expect([meta.state.nodes.length, meta.state.profiles.length, meta.state.plans.length]).toEqual([4, 2, 2]);
    expect([meta.state.clusterVersion, meta.state.shares.length]).toEqual([8, 1]);
    const loaded = makeMeta();
    load(loaded, 'meta snapshot', goldenMeta);
    expect(loaded.state).toEqual(meta.state);
  });

  it('are readable: node values', () => {
    expect(decodeMembership(only(VALUE_MEMBER, goldenMeta))).toEqual(MEMBERSHIP);
    expect(decodeRejection(only(VALUE_REJECTION, goldenMeta))).toEqual(REJECTION);
    expect(decodeNumber(only(VALUE_FENCE, goldenMeta))).toBe(BOOT_NUMBER);
    const hints = new LeaderHints();
    mergeHints(hints, only(VALUE_HINTS, goldenMeta));
    expect(hints.get(0)).toMatchObject({ term: 2 ** 33, configurationVersion: 1, node: 1 });
    expect(hints.get(1)).toMatchObject({ term: 7, configurationVersion: 5, node: 2 });
  });
});
