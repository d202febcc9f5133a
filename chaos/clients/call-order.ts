/**
 * Notes in the history which order the SDK promises for the calls of one client (docs/guides/sdk.md#ordering).
 *
 * A read must not see a later write, unless the SDK had to repeat it. A fault can't serve as the excuse, because a run
 * has a fault nearly all the time. So this counts the reads that the client really sends.
 */
import { OperationKind, PipelineRequestReader } from '../../src/foundation/cache-codec/index.js';
import type { ClientTransport } from '../../src/foundation/ports/index.js';
import type { OpenOperation } from '../history/history-record.js';
import type { ClientRequest, WorkloadResult } from './workloads.js';

/** The `connection` of the shared client's calls. The other clients use their own numbers, which are positive. */
export const SDK_CONNECTION = -1;

/** A key's reads since it last had none in flight. A request on the wire doesn't tell which of them it belongs to. */
interface OverlappingReads {
  inFlight: number;
  sent: number;
  readonly answered: OpenOperation[];
}

export class CallOrder {
  private position = 0;
  private readonly reads = new Map<string, OverlappingReads>();
  private readonly reader = new PipelineRequestReader();

  /** Makes the client's transport report what it sends. Without this, every read counts as repeated. */
  observe(transport: Pick<ClientTransport, 'openPipeline'>): void {
    const open = transport.openPipeline.bind(transport);
    transport.openPipeline = (address, handler) => {
      const stream = open(address, handler);
      return {
        write: (bytes) => {
          this.countReads(bytes);
          return stream.write(bytes);
        },
        close: () => stream.close(),
      };
    };
  }

  /** `call` must call the SDK before it awaits anything, or the positions wouldn't be in the order of the calls. */
  async track(
    operation: OpenOperation,
    { consistency }: Pick<ClientRequest, 'consistency'>,
    call: () => Promise<WorkloadResult>,
  ): Promise<WorkloadResult> {
    operation.connection = SDK_CONNECTION;
    operation.position = this.position++;
    operation.order = consistency === 'stale' ? 'none' : 'writes';
    if (operation.op !== 'get') return call();
    const reads = this.reads.get(operation.key) ?? { inFlight: 0, sent: 0, answered: [] };
    this.reads.set(operation.key, reads);
    reads.inFlight++;
    const result = await call();
    if (result.status === 'ok') reads.answered.push(operation);
    if (--reads.inFlight > 0) return result;
    this.reads.delete(operation.key);
    // Each answered read was sent at least once, so equal counts mean that none was sent twice.
    if (reads.sent === reads.answered.length)
      for (const read of reads.answered) if (read.order === 'writes') read.order = 'all';
    return result;
  }

  private countReads(message: Uint8Array): void {
    const reader = this.reader.reset(message);
    while (reader.next()) {
      if (reader.kind !== OperationKind.get) continue;
      const reads = this.reads.get(Buffer.from(message.subarray(reader.keyStart, reader.keyEnd)).toString());
      if (reads !== undefined) reads.sent++;
    }
  }
}
