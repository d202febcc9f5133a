/** SESSION, the command of resumable connections (docs/reference/resumable-connections.md). */
import type { ConnectionSession, FenceOutcome } from '../../../gateway/port.js';
import {
  ArgumentError,
  ATTEMPT_MAX,
  COMMAND_NUMBER_MAX,
  Outcome,
  parseInteger,
  reject,
  RESUME_ERROR_TEXTS,
  SYNTAX_ERROR,
  textOf,
  writeError,
  writeSimple,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../command-context.js';
import { runCluster, runHealth, runNodes } from './node-discovery.js';
import { restoreScript } from './script-commands.js';
import { restoreWatch, resumeWatch } from './transaction-commands.js';

const NUMBER_MAX = 2 ** 52;

function numberAt(args: Arguments, at: number): number {
  if (at >= args.count) reject(SYNTAX_ERROR);
  const number = parseInteger(args.bytes, args.start(at), args.end(at));
  return number >= 0 && number <= NUMBER_MAX ? number : reject('ERR value is not an integer or out of range');
}

function optionsOf(args: Arguments, allowed: readonly string[]) {
  const options = {
    received: 0,
    acked: Infinity,
    sent: 0,
    attempt: 0,
    waited: 0,
    publisher: 0,
    token: '',
    watches: 0,
  };
  for (let at = 2; at < args.count; at++) {
    const name = textOf(args, at).toLowerCase() as keyof typeof options;
    if (!allowed.includes(name)) reject(SYNTAX_ERROR);
    if (name !== 'token') options[name] = numberAt(args, ++at);
    else options.token = ++at < args.count ? textOf(args, at) : reject(SYNTAX_ERROR);
  }
  return options;
}

function userOf({ client }: CommandContext): string {
  return client.user?.name ?? reject('NOAUTH Authentication required.');
}

function sessionOf(c: CommandContext, token: string, attempt?: number): ConnectionSession {
  return (
    c.server.gateway.connections.find(userOf(c), token, attempt) ??
    reject('NOPERM the token is not a session of this user in this cluster')
  );
}

/** Holds back later commands, and returns the function that replies. */
function replyAfterFence(c: CommandContext): (outcome: FenceOutcome) => void {
  const reply = c.replyOnceDone();
  return (outcome) =>
    reply((w) => {
      if (outcome === 'done') writeSimple(w, 'OK');
      else writeError(w, RESUME_ERROR_TEXTS[outcome]);
      return outcome === 'done' ? Outcome.ok : Outcome.error;
    });
}

function runBegin(c: CommandContext): void {
  const { client, routing } = c;
  const options = optionsOf(c.args, [
    'received',
    'acked',
    'sent',
    'token',
    'attempt',
    'waited',
    'publisher',
    'watches',
  ]);
  const { received, sent, token, attempt, waited: waitedMs, publisher } = options;
  if (routing.mode === 'moved') reject('ERR resumable connections need a listener without routing=moved');
  if (received > COMMAND_NUMBER_MAX / 2) reject('ERR value is not an integer or out of range');
  if (client.resumable !== null) reject('ERR the connection is already resumable');
  if (client.wantedReplies !== 'on') reject('ERR a resumable connection needs CLIENT REPLY ON');
  if (token === '' ? attempt !== 0 : attempt < 2 || attempt > ATTEMPT_MAX)
    reject(`ERR TOKEN and ATTEMPT must be given together, with an attempt from 2 to ${ATTEMPT_MAX}`);
  const session = token === '' ? null : sessionOf(c, token, attempt);
  resumeWatch(c, options.watches);
  const released = Math.min(options.acked, received);
  c.makeResumable?.({ received, released, sent, waitedMs, publisher }, session);
  if (session === null) return c.replyOk();
  const reply = replyAfterFence(c);
  session.resume(released, (outcome) => {
    if (outcome !== 'done') c.quit();
    reply(outcome);
  });
}

function runEnd(c: CommandContext): void {
  const { args, server } = c;
  const isUnmoved = args.count > 4;
  if (args.count > 5 || (isUnmoved && textOf(args, 4).toLowerCase() !== 'unmoved')) reject(SYNTAX_ERROR);
  const session = sessionOf(c, textOf(args, 2));
  const used = isUnmoved ? server.gateway.connections.shardsLeftBy(session) : null;
  session.end(numberAt(args, 3), used, replyAfterFence(c));
}

function expectInTime(isInTime: boolean | undefined): void {
  if (isInTime !== true)
    reject('ERR this SESSION command is not allowed in the current state of the connection');
}

function runContinue(c: CommandContext): void {
  const { waited, acked } = optionsOf(c.args, ['waited', 'acked']);
  expectInTime(c.client.resumable?.proceed(waited, acked));
}

/** After an error, the client and the node may disagree about the commands that follow, so those must not run. */
function closingOnError(name: string, run: (c: CommandContext) => void): Subcommand {
  return {
    name,
    run: (c) => {
      try {
        run(c);
      } catch (error) {
        if (error instanceof ArgumentError) c.quit();
        throw error;
      }
    },
  };
}

export const SESSION_COMMAND: NodeCommand = {
  name: 'session',
  group: 'connection',
  since: '7.0.0',
  summary: 'Resume a connection on any node without running a command twice (Quorate only)',
  managesSession: true,
  runsInTransaction: true,
  runsWhenSubscribed: true,
  subcommands: [
    closingOnError('ack', (c) => expectInTime(c.client.resumable?.acknowledge(numberAt(c.args, 2)))),
    closingOnError('begin', runBegin),
    closingOnError('continue', runContinue),
    closingOnError('release', (c) => expectInTime(c.client.resumable?.release())),
    { name: 'watch', run: restoreWatch },
    { name: 'end', run: runEnd },
    { name: 'health', run: runHealth },
    { name: 'cluster', run: runCluster },
    { name: 'script', run: (c) => restoreScript(c, numberAt(c.args, 3)) },
    {
      name: 'nodes',
      run: (c) => {
        userOf(c);
        runNodes(c);
      },
    },
    helpSubcommand('session', [
      'BEGIN [RECEIVED <n>] [ACKED <n>] [SENT <n>] [TOKEN <token> ATTEMPT <n>] [WAITED <ms>] [PUBLISHER <id>] [WATCHES <n>]',
      '    Make the connection resumable, or resume a session. Applications use quorate proxy instead.',
      'WATCH <stamps>',
      '    Before BEGIN, restore a WATCH from its reply on an earlier connection.',
      'ACK <n>',
      '    Acknowledge the replies up to this number.',
      'CONTINUE [ACKED <n>] [WAITED <ms>]',
      '    Continue after a resend request.',
      'RELEASE',
      '    Give up the session of an idle connection.',
      'END <token> <n> [UNMOVED]',
      '    End a session, and requeue what its pops after this number took.',
      'NODES',
      '    List the addresses and zones of the nodes, best first.',
      'HEALTH',
      '    Check whether this node can serve requests.',
      'CLUSTER',
      '    Get a number that identifies the cluster.',
      'SCRIPT <sha1> <age-ms> [<script>]',
      '    Load a script again, unless it was flushed.',
    ]),
  ],
};
