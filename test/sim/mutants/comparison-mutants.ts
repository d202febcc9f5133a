/** Mutants that each make the proxy worse than a direct connection. The random comparison has to notice that. */
import type { Mutant } from './mutant.js';

const arena = { kind: 'comparison' } as const;
const TABLE = 'src/shard/kv/sessions/sessions.ts';
const NO_TICK = 'if (ticks === 0 || this.latestMs <= this.floorMs) return;';

export const COMPARISON_MUTANTS: readonly Mutant[] = [
  {
    name: 'sessions-follow-wall-clock',
    rule: 'new sessions work after the clocks are corrected',
    arena,
    file: 'src/replication/host/session-clock.ts',
    find: 'return this.observe(this.clock.wallMs());',
    replace: 'return this.clock.wallMs();',
    without: [
      { file: TABLE, find: NO_TICK, replace: `this.expireUpTo(nowMs - SESSION_LIFETIME_MS); ${NO_TICK}` },
    ],
  },
  {
    name: 'restart-tears-transaction',
    rule: "a transaction's scripts survive a restart of all nodes",
    arena,
    file: 'src/proxy/upstream.ts',
    find: ' || !this.hasScripts()) return;',
    replace: ') return;',
  },
  {
    name: 'closed-clients-keep-sessions',
    rule: "a client that has left doesn't use up its user's sessions",
    arena,
    file: 'src/server/gateway/sessions/connection-sessions.ts',
    find: 'this.closer.close(shard, SessionKind.connection, this.tag, this.isSettled);',
    replace: '',
  },
  {
    name: 'stalled-user-takes-all-room',
    rule: "a client that doesn't read delays no other user",
    arena,
    file: TABLE,
    find: 'held < Math.max(longBytesMax - total, SHARE_MIN * longBytesMax)',
    replace: 'total < longBytesMax',
  },
  {
    name: 'failed-command-moves-connection',
    rule: "a command for a shard without a quorum doesn't affect its connection",
    arena,
    file: 'src/server/api/resp/resumable.ts',
    find: 'this.deps.health.isWorseThanOthers()',
    replace: 'true',
  },
  {
    name: 'large-reply-moves-connection',
    rule: "a large reply doesn't close a resumable connection",
    arena,
    file: 'src/server/api/resp/connection/result-handler.ts',
    find: '!resumable.onResult(bytes, start)',
    replace: '(!resumable.onResult(bytes, start) || end - start > 5000)',
  },
  {
    name: 'unread-reply-fails-own-user',
    rule: "a command waits while its user's other connections have the room for its reply",
    arena,
    file: 'src/server/gateway/sessions/connection-shard.ts',
    find: ' || this.retryAtMs < this.roomDueMs',
    replace: '',
  },
  {
    name: 'lost-shard-fails-whole-line',
    rule: "a command doesn't time out behind a transaction that needs a lost shard",
    arena,
    file: 'src/server/gateway/routing/dispatcher.ts',
    find: 'this.sequencer.sweep();',
    replace: '',
  },
];
