/**
 * Encodes a group's configuration, both in messages and on disk:
 *
 *   u64 version | u8 autoLeave | four lists: voters, outgoing, learners, learnersNext; each u16 count | u32 replica id…
 *   u32 highest id ever | homes: u16 count | (u32 replica id | u32 node id)…
 *
 * A home is the node that hosts a replica.
 *
 * In a configuration log entry, the encoded configuration is preceded by a u8 format version (1).
 */
import { assert, ByteReader, ByteWriter, type ReplicaId } from '../../foundation/base/index.js';
import type { Configuration, ConfigurationCodec, Home } from '../raft/index.js';
import { MalformedFrame, putId, putSafe } from './malformed.js';

/** The maximum number of members in one list. Real groups have only a few. */
const MEMBERS_MAX = 1024;

export function putConfiguration(w: ByteWriter, configuration: Configuration): void {
  putSafe(w, configuration.version);
  w.u8(configuration.autoLeave ? 1 : 0);
  putReplicas(w, configuration.voters);
  putReplicas(w, configuration.outgoing);
  putReplicas(w, configuration.learners);
  putReplicas(w, configuration.learnersNext);
  putId(w, configuration.highestId);
  w.u16(configuration.homes.length);
  for (const { replica, node } of configuration.homes) {
    putId(w, replica);
    putId(w, node);
  }
}

export function readConfiguration(reader: ByteReader): Configuration {
  const version = reader.u64();
  const autoLeave = reader.u8();
  if (autoLeave > 1) throw new MalformedFrame(`configuration: invalid autoLeave ${autoLeave}`);
  return {
    version,
    autoLeave: autoLeave === 1,
    voters: readReplicas(reader),
    outgoing: readReplicas(reader),
    learners: readReplicas(reader),
    learnersNext: readReplicas(reader),
    highestId: reader.u32(),
    homes: readHomes(reader),
  };
}

function readHomes(reader: ByteReader): Home[] {
  const count = reader.u16();
  if (count > MEMBERS_MAX) throw new MalformedFrame(`configuration: too many homes (${count})`);
  const homes: Home[] = [];
  for (let i = 0; i < count; i++) homes.push({ replica: reader.u32(), node: reader.u32() });
  return homes;
}

const ENTRY_VERSION = 1;

export const configurationEntries: ConfigurationCodec = {
  encode(configuration) {
    const w = new ByteWriter(128);
    w.u8(ENTRY_VERSION);
    putConfiguration(w, configuration);
    return w.take();
  },
  decode(data) {
    const reader = new ByteReader(data);
    const version = reader.u8();
    if (version !== ENTRY_VERSION)
      throw new MalformedFrame(
        `configuration entry has version ${version}, but this build reads version ${ENTRY_VERSION}`,
      );
    const configuration = readConfiguration(reader);
    if (reader.remaining > 0) throw new MalformedFrame('configuration entry: bytes left over');
    return configuration;
  },
};

function putReplicas(w: ByteWriter, replicas: readonly ReplicaId[]): void {
  assert(replicas.length <= MEMBERS_MAX, `too many members in one list (${replicas.length})`);
  w.u16(replicas.length);
  for (const replica of replicas) putId(w, replica);
}

function readReplicas(reader: ByteReader): ReplicaId[] {
  const count = reader.u16();
  if (count > MEMBERS_MAX) throw new MalformedFrame(`configuration: too many members in one list (${count})`);
  const replicas: ReplicaId[] = [];
  for (let i = 0; i < count; i++) replicas.push(reader.u32());
  return replicas;
}
