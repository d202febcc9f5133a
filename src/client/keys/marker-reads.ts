/**
 * Lets the reads that start together, such as those of one `getMany`, share the read of a tag's marker. A shared read is
 * sent after each of their calls, and follows the same writes, any of which may be an invalidation.
 */
import type { ClientDeps } from '../client-deps.js';
import type { OwnReadOptions } from './operations.js';
import { readMarker, type Marker } from './tags.js';

interface UnsentRead {
  readonly result: Promise<Marker | null>;
  readonly deadline: unknown;
  readonly orderMark: number;
}

export class MarkerReads {
  private readonly unsent = new Map<string, UnsentRead>();
  private readonly forgetAll = (): void => this.unsent.clear();

  read(deps: ClientDeps, marker: string, options: OwnReadOptions): Promise<Marker | null> {
    const { deadline, signal, consistency, isForAnyReplica } = options;
    if ((signal ?? consistency ?? isForAnyReplica) !== undefined) return readMarker(deps, marker, options);
    const { orderMark } = deps.dispatcher;
    const shared = this.unsent.get(marker);
    if (shared?.orderMark === orderMark && shared.deadline === deadline) return shared.result;
    if (this.unsent.size === 0) void Promise.resolve().then(this.forgetAll);
    const result = readMarker(deps, marker, options);
    this.unsent.set(marker, { result, deadline, orderMark });
    return result;
  }
}
