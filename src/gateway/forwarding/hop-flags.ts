/**
 * A command's flags on the wire between two nodes, in the bits above the hop count. The leader's node needs them, because it
 * does not see the client's connection, nor the other commands that the connection has pending.
 *
 * One bit has two meanings (`CommandFlag`): a read with it goes through the log, and a write with it is the only command of its
 * connection.
 */
import { Consistency } from '../../base/index.js';
import { CommandFlag, consistencyOf, hasFlag } from '../../group/index.js';

const HopFlag = { quorum: 0x20, readInLog: 0x40, alone: 0x40, afterReads: 0x80 } as const;
const HOP_COUNT_MASK = 0x1f;

/** For a command that leaves the node of its connection: it has made one hop when it arrives. */
export function encodeHops(flags: number): number {
  return (
    1 |
    (consistencyOf(flags) === Consistency.quorum ? HopFlag.quorum : 0) |
    (hasFlag(flags, CommandFlag.readInLog) ? HopFlag.readInLog : 0) |
    (hasFlag(flags, CommandFlag.alone) ? HopFlag.alone : 0) |
    (hasFlag(flags, CommandFlag.afterReads) ? HopFlag.afterReads : 0)
  );
}

export function hopCountOf(hops: number): number {
  return hops & HOP_COUNT_MASK;
}

/** The command's flags for the replica that runs it. */
export function decodeHops(hops: number, isWrite: boolean): number {
  const order = (hops & HopFlag.afterReads) !== 0 ? CommandFlag.afterReads : 0;
  if (isWrite) {
    const isAlone = order === 0 && (hops & HopFlag.alone) !== 0;
    return CommandFlag.write + order + (isAlone ? CommandFlag.alone : 0);
  }
  const consistency = (hops & HopFlag.quorum) !== 0 ? Consistency.quorum : Consistency.linearizable;
  return consistency + order + ((hops & HopFlag.readInLog) !== 0 ? CommandFlag.readInLog : 0);
}
