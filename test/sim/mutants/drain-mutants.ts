/** Mutants that each let a write change data without delivering its whole reply. */
import type { Mutant } from './mutant.js';

const arena = { kind: 'drains' } as const;

export const DRAIN_MUTANTS: readonly Mutant[] = [
  {
    name: 'exec-reply-dropped',
    rule: 'the reply to a transaction that writes is delivered whatever its size',
    arena,
    file: 'src/api/resp/connection/reply-queue.ts',
    find: 'if (command.isWrite || this.pending.isFirst(command.sequence)) return Infinity;',
    replace: 'if (command.isWrite) return this.budget.replyBytesMax;',
  },
  {
    name: 'write-reply-dropped',
    rule: "a write's reply is delivered even if the connection's buffer is full",
    arena,
    file: 'src/api/resp/connection/reply-queue.ts',
    find: 'spec.isWrite ? Infinity :',
    replace: 'spec.isWrite ? budget.keptBytesMax - this.keptBytes :',
  },
  {
    name: 'failed-read-commits',
    rule: 'a transaction or script applies nothing if one of its reads exceeds a size limit',
    arena,
    file: 'src/kv/commands/registry.ts',
    find: 'SIZE_ERRORS.includes(error)',
    replace: 'false',
  },
  {
    name: 'oversized-transaction-commits',
    rule: 'a transaction applies nothing if its results are too large',
    arena,
    file: 'src/kv/transactions/transaction.ts',
    find: 'if (state.canRollBack) throw TOO_LARGE;',
    replace: '',
    without: [{ file: 'src/kv/transactions/transaction.ts', find: 'if (!isFull) {', replace: '{' }],
  },
  {
    name: 'grpc-write-result-dropped',
    rule: "a write's result is sent to a gRPC client even if it has too many unread results",
    arena,
    file: 'src/api/grpc/result-admission.ts',
    find: 'if (of === ResultOf.read || of === ResultOf.largeRead) {',
    replace: 'if (of === ResultOf.read || of === ResultOf.largeRead || fillRatio > FULL_RATIO) {',
  },
  {
    name: 'grpc-long-write-result-dropped',
    rule: "a write's result is sent in parts even if the client has too many other long results to read",
    arena,
    file: 'src/api/grpc/result-admission.ts',
    find: 'if (of === ResultOf.sessionWrite)\n',
    replace: 'if (false)\n',
  },
];
