/** Builds a Raft frame header with default values. */
import type { RaftFrameHeader } from '../../../src/replication/codec/index.js';

export function raftHeader(told: Partial<RaftFrameHeader> & { readonly node: number }): RaftFrameHeader {
  return {
    bootNumber: 1,
    wallMs: 1,
    sessionAheadMs: 0,
    timeAheadMs: 0,
    timeSource: 0,
    mapVersion: 1,
    endings: null,
    isLowOnDisk: false,
    memoryPressure: 0,
    ...told,
  };
}
