/**
 * Two limits are known only to the leader, and yet every replica must fail the same scripts for them: the ceiling, and
 * the limit on leases. An entry that may reach one of them therefore starts with a command that states it.
 */
import { ByteWriter } from '../../../foundation/base/index.js';
import { encodeLimitLeases, encodeSetCeiling, type Kv } from '../../../shard/kv/index.js';
import { NO_REPLY, withLeadingCommand, type WriteBatch } from '../../group/index.js';
import type { LedgerKeeper } from './ledger-keeper.js';
import { hasCeiling, isCritical } from './ledger.js';
import type { MemoryReservation } from './reservation.js';

/** How far scripts may exceed the ceiling. Evictions only make room for a script's keys and arguments. */
const SCRIPT_OVERDRAFT_BYTES = 1024 * 1024;

export class EntryLimits {
  private readonly out = new ByteWriter(64);

  constructor(
    private readonly kv: Kv,
    private readonly keeper: LedgerKeeper,
  ) {}

  addTo(admitted: WriteBatch, reservation: MemoryReservation, stampMs: number): WriteBatch {
    const { out } = this;
    const ledger = this.keeper.read();
    let batch = admitted;
    if (hasCeiling(ledger) && batch.count > 0) {
      const isClosed = isCritical(ledger) || ledger.ceilingBytes === Infinity;
      out.reset();
      encodeSetCeiling(out, isClosed ? 0 : Math.ceil(ledger.ceilingBytes) + SCRIPT_OVERDRAFT_BYTES);
      batch = withLeadingCommand(batch, out, NO_REPLY, stampMs, reservation);
    }
    const { leaseLimit } = this.keeper.outlook;
    if (leaseLimit === null || reservation.writesInTurn + reservation.passedWrites === 0) return batch;
    // Most entries can't reach the limit, and don't have to carry it. There is no telling what a script stores.
    const { leases, results } = this.kv;
    const isNear =
      2 * (Math.max(leases.bytes, results.bytes) + ledger.bytes.reserved) > leaseLimit.bytes ||
      2 * (Math.max(leases.items, results.items) + ledger.items.reserved) > leaseLimit.items;
    if (!isNear && !ledger.hasMoves) return batch;
    out.reset();
    encodeLimitLeases(out, leaseLimit);
    return withLeadingCommand(batch, out, NO_REPLY, stampMs, reservation);
  }
}
