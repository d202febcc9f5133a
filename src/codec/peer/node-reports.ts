/**
 * Small frames of the `forward` channel in which nodes report something to each other. All are best effort: a build that
 * doesn't know a kind drops the frame.
 *
 *   memory        u32 node | u64 bytesMax | u64 itemsMax | u32 count       to the meta group's leader
 *                 | (u32 group | u64 charge | u64 items | u64 budget version | u64 budget bytes | u64 budget items)…
 *   access stats  u32 group | u32 count | u32 word…                        from a shard's leader (kv/eviction/evictor.ts)
 *   leaving       u32 node                                                 the node is stopping, and takes no leadership
 *   reachability  u32 count | (u32 node | u64 boot number | u32 sequence | u32 count | u32 unreachable node…)…
 *   addresses     u32 count                                                (docs/decisions/0028-changed-addresses.md)
 *                 | (u32 node | u64 boot number | string16 gRPC | string16 peer | string16 RESP | string16 RESP with redirects
 *                 | string16 HTTP)…
 */
import type { ByteReader, ByteWriter, GroupId, NodeAddresses, NodeId } from '../../base/index.js';
import type { ReachabilityReport } from '../../topology/index.js';
import { putId, putSafe, readCount } from '../malformed.js';
import { beginForwardFrame, ForwardKind } from './forward-kind.js';

const MEMORY_ROW_BYTES = 44;
const REACHABILITY_BYTES_MIN = 20;
const ADDRESSES_BYTES_MIN = 22;

export interface MemoryRow {
  readonly group: GroupId;
  readonly charge: number;
  readonly items: number;
  readonly budgetVersion: number;
  readonly budgetBytes: number;
  readonly budgetItems: number;
}

export interface MemoryReport {
  readonly node: NodeId;
  /** 0: no limit. */
  readonly bytesMax: number;
  readonly itemsMax: number;
  /** One for each shard that the node leads. */
  readonly rows: readonly MemoryRow[];
}

/** The addresses that a node reported at a start. Those of a later start replace them. */
export interface AddressRecord {
  readonly node: NodeId;
  readonly bootNumber: number;
  readonly addresses: NodeAddresses;
}

export interface NodeReportVisitor {
  onMemory(report: MemoryReport): void;
  onAccessStats(group: GroupId, words: Uint32Array): void;
  /** The node is stopping. */
  onLeaving(node: NodeId): void;
  onReachability(reports: readonly ReachabilityReport[]): void;
  onAddresses(records: readonly AddressRecord[]): void;
}

// Each encoder writes a whole frame into a reused writer, and returns a view of it, valid until the writer's next use.

export function encodeMemoryReport(w: ByteWriter, report: MemoryReport): Uint8Array {
  beginForwardFrame(w, ForwardKind.memory);
  putId(w, report.node);
  putSafe(w, report.bytesMax);
  putSafe(w, report.itemsMax);
  w.u32(report.rows.length);
  for (const row of report.rows) {
    putId(w, row.group);
    putSafe(w, row.charge);
    putSafe(w, row.items);
    putSafe(w, row.budgetVersion);
    putSafe(w, row.budgetBytes);
    putSafe(w, row.budgetItems);
  }
  return w.view();
}

export function encodeAccessStats(w: ByteWriter, group: GroupId, words: Uint32Array): Uint8Array {
  beginForwardFrame(w, ForwardKind.accessStats);
  putId(w, group);
  w.u32(words.length);
  for (const word of words) w.u32(word);
  return w.view();
}

export function encodeLeaving(w: ByteWriter, node: NodeId): Uint8Array {
  beginForwardFrame(w, ForwardKind.leaving);
  putId(w, node);
  return w.view();
}

export function encodeReachability(w: ByteWriter, reports: readonly ReachabilityReport[]): Uint8Array {
  beginForwardFrame(w, ForwardKind.reachability);
  w.u32(reports.length);
  for (const { node, bootNumber, sequence, unreachable } of reports) {
    putId(w, node);
    putSafe(w, bootNumber);
    putId(w, sequence);
    w.u32(unreachable.length);
    for (const other of unreachable) putId(w, other);
  }
  return w.view();
}

export function encodeAddressRecords(w: ByteWriter, records: readonly AddressRecord[]): Uint8Array {
  beginForwardFrame(w, ForwardKind.addresses);
  w.u32(records.length);
  for (const { node, bootNumber, addresses } of records) {
    putId(w, node);
    putSafe(w, bootNumber);
    const { grpc, peer, resp, respMoved, http } = addresses;
    for (const address of [grpc, peer, resp, respMoved, http]) w.string16(address);
  }
  return w.view();
}

export function readMemoryReport(r: ByteReader): MemoryReport {
  const [node, bytesMax, itemsMax] = [r.u32(), r.u64(), r.u64()];
  const rows: MemoryRow[] = [];
  for (let left = readCount(r, MEMORY_ROW_BYTES, 'memory rows'); left > 0; left--) {
    rows.push({
      group: r.u32(),
      charge: r.u64(),
      items: r.u64(),
      budgetVersion: r.u64(),
      budgetBytes: r.u64(),
      budgetItems: r.u64(),
    });
  }
  return { node, bytesMax, itemsMax, rows };
}

export function readAccessStats(r: ByteReader): { readonly group: GroupId; readonly words: Uint32Array } {
  const group = r.u32();
  const words = new Uint32Array(readCount(r, 4, 'access stats'));
  for (let i = 0; i < words.length; i++) words[i] = r.u32();
  return { group, words };
}

export function readReachability(r: ByteReader): ReachabilityReport[] {
  return Array.from({ length: readCount(r, REACHABILITY_BYTES_MIN, 'reachability reports') }, () => {
    const [node, bootNumber, sequence] = [r.u32(), r.u64(), r.u32()];
    const unreachable = Array.from({ length: readCount(r, 4, 'nodes') }, () => r.u32());
    return { node, bootNumber, sequence, unreachable };
  });
}

export function readAddressRecords(r: ByteReader): AddressRecord[] {
  return Array.from({ length: readCount(r, ADDRESSES_BYTES_MIN, 'address records') }, () => {
    const [node, bootNumber, grpc, peer] = [r.u32(), r.u64(), r.string16(), r.string16()];
    const [resp, respMoved, http] = [r.string16(), r.string16(), r.string16()];
    return { node, bootNumber, addresses: { grpc, peer, resp, respMoved, http } };
  });
}
