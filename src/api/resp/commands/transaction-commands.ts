/**
 * MULTI, EXEC, DISCARD, WATCH and UNWATCH. Between MULTI and EXEC the connection queues all commands but these
 * (command-runner.ts); transactions/ has what becomes of them.
 */
import { KEY_BYTES_MAX, KEY_TOO_LONG, lengthOf, Outcome, reject, writeNullArray } from '../../../kv/index.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { WatchedKeys } from '../transactions/watched-keys.js';
import { WatchScan } from '../transactions/watch-scan.js';

/** Of the keys that one connection watches. */
const WATCHED_BYTES_MAX = 1024 * 1024;

function runMulti(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR MULTI calls can not be nested');
  transaction.open();
  c.replyOk();
}

function runExec(c: CommandContext): void {
  const { transaction } = c.client;
  if (!transaction.isOpen) return c.replyError('ERR EXEC without MULTI');
  const { isFailed, watched } = transaction;
  if (!isFailed && !watched?.isBroken) return c.runTransaction();
  transaction.end();
  if (isFailed) return c.replyError('EXECABORT Transaction discarded because of previous errors.');
  // The versions of the watched keys are not known, so they may have changed.
  writeNullArray(c.beginReply(), c.client.version);
  c.endReply(Outcome.ok);
}

function runDiscard(c: CommandContext): void {
  if (!c.client.transaction.isOpen) return c.replyError('ERR DISCARD without MULTI');
  c.client.transaction.end();
  c.replyOk();
}

function runWatch(c: CommandContext): void {
  const { transaction } = c.client;
  if (transaction.isOpen) return c.replyError('ERR WATCH inside MULTI is not allowed');
  const watched = (transaction.watched ??= new WatchedKeys());
  const { args } = c;
  let bytes = watched.size;
  for (let i = 1; i < args.count; i++) {
    // Many clients send the transaction together with the WATCH. It must not run without it.
    if (lengthOf(args, i) > KEY_BYTES_MAX) {
      watched.break();
      reject(KEY_TOO_LONG);
    }
    bytes += args.end(i) - args.start(i);
  }
  if (bytes <= WATCHED_BYTES_MAX) return c.startScan(new WatchScan(args, watched));
  watched.break();
  c.replyError(`ERR a connection may watch at most ${WATCHED_BYTES_MAX} bytes of keys`);
}

/** Inside a transaction it is queued, and has nothing to do then: EXEC ends the watch anyway. */
function runUnwatch(c: CommandContext): void {
  c.client.transaction.watched = null;
  c.replyOk();
}

const QUEUED = {
  group: 'transactions',
  since: '1.2.0',
} as const;

const TRANSACTION = { ...QUEUED, runsInTransaction: true } as const;

export const TRANSACTION_COMMANDS: readonly NodeCommand[] = [
  { ...TRANSACTION, name: 'multi', summary: 'Begin a transaction', run: runMulti },
  {
    ...TRANSACTION,
    name: 'exec',
    runsCommands: true,
    returnsValues: true,
    complexity: 'that of the queued commands',
    summary: 'Run the queued commands; atomic among keys of one shard',
    run: runExec,
  },
  {
    ...TRANSACTION,
    name: 'discard',
    since: '2.0.0',
    summary: 'End a transaction without running it',
    run: runDiscard,
  },
  {
    ...TRANSACTION,
    name: 'watch',
    since: '2.2.0',
    complexity: 'O(N) for N keys',
    summary: 'Have the next EXEC run nothing if one of these keys changes before it',
    run: runWatch,
  },
  {
    ...QUEUED,
    name: 'unwatch',
    since: '2.2.0',
    summary: 'Forget the watched keys',
    run: runUnwatch,
  },
];
