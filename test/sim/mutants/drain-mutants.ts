/** Mutants that each let a write change data without delivering its whole reply. */
import type { Mutant } from './mutant.js';

const arena = { kind: 'drains' } as const;
const LIMITED_RESULT = 'kind !== ReplyKind.write && this.overflows(sequence, size)';

export const DRAIN_MUTANTS: readonly Mutant[] = [
  {
    name: 'exec-reply-dropped',
    rule: 'the reply to a transaction that writes is delivered whatever its size',
    arena,
    file: 'src/server/gateway/replies/ordered-window.ts',
    find: LIMITED_RESULT,
    replace: 'token >= FIRST_QUERY_TOKEN && kind === ReplyKind.write && size > this.outputBytesMax / 2',
  },
  {
    name: 'write-reply-dropped',
    rule: "a write's reply is delivered even if the connection's buffer is full",
    arena,
    file: 'src/server/gateway/replies/ordered-window.ts',
    find: LIMITED_RESULT,
    replace: 'token < FIRST_QUERY_TOKEN && size > Math.max(128, this.roomBytes - this.keptBytes)',
  },
  {
    name: 'failed-read-commits',
    rule: 'a transaction or script applies nothing if one of its reads exceeds a size limit',
    arena,
    file: 'src/shard/kv/commands/registry.ts',
    find: 'SIZE_ERRORS.includes(error)',
    replace: 'false',
  },
  {
    name: 'oversized-transaction-commits',
    rule: 'a transaction applies nothing if its results are too large',
    arena,
    file: 'src/shard/kv/transactions/transaction.ts',
    find: 'if (state.canRollBack) throw TOO_LARGE;',
    replace: '',
    without: [{ file: 'src/shard/kv/transactions/transaction.ts', find: 'if (!isFull) {', replace: '{' }],
  },
  {
    name: 'grpc-write-result-dropped',
    rule: "a write's result is sent to a gRPC client even if it has too many unread results",
    arena,
    file: 'src/server/gateway/replies/unordered-window.ts',
    find: 'kind === Kind.write ||',
    replace: '(kind === Kind.write && this.usedShare(false) <= ROOM_SHARE) ||',
  },
  {
    name: 'grpc-long-write-result-dropped',
    rule: "a write's result is sent in parts even if the client has too many other long results to read",
    arena,
    file: 'src/server/gateway/replies/unordered-window.ts',
    find: 'isWrite ? writeKind : Kind.read',
    replace: 'isWrite ? (writeKind === Kind.stored ? Kind.once : writeKind) : Kind.read',
    without: [
      {
        file: 'src/server/gateway/replies/unordered-window.ts',
        find: 'return command.length > 0;',
        replace: 'return false;',
      },
    ],
  },
];
