/**
 * Runs one connection's commands, one at a time.
 *
 *   look up --> number --> stages --> queue for EXEC, or execute
 *      ^                     |
 *      \------- wait --------+--> reject
 *
 * To execute a command, this node either answers it directly, or sends it to shards through the gateway (dispatch.ts). A
 * command that has to wait is read again later, and starts over (command-wait.ts).
 */
import { assert } from '../../../../foundation/base/index.js';
import { findCommandIndex, limitErrorOf, validateCommand, type Command } from '../../../../shard/kv/index.js';
import { Outcome, writeSimple } from '../../../../shard/protocol/index.js';
import type { ClientState } from '../client-state.js';
import { ShardAccess, type CommandSpec, type NodeCommand } from '../command-context.js';
import { dispatch, isPausedAsWrite } from '../dispatch.js';
import { WATCH_FAILED, WatchedKeys } from '../transactions/watched-keys.js';
import { Resume } from './command-wait.js';
import type { ConnectionContext } from './connection-context.js';
import { UNKNOWN_COMMAND } from './responder.js';
import { checkSession, numberCommand } from './stages/numbering.js';
import {
  waitForMessages,
  waitForPause,
  waitForReads,
  waitForSwap,
  waitForTracking,
  waitToBlock,
} from './stages/ordering.js';
import { prepareBuffer, prepareCommand, prepareFunctions } from './stages/preparing.js';
import { chargeQuota, checkCommand, checkMonitor, checkSlot, rejectUnknown } from './stages/rejecting.js';
import { Call, type Stop } from './stages/stage.js';

/**
 * The stages of a known command, in order. The first that stops it decides. They are called by name, because a loop over
 * a table of them can't be inlined, and makes a pipelined GET about 4% slower.
 */
function passStages(call: Call): Stop | null {
  const { node } = call.spec;
  return (
    checkMonitor(call) ??
    checkCommand(call) ??
    waitForPause(call) ??
    checkSlot(call) ??
    (node === undefined ? null : passNodeStages(call, node)) ??
    waitToBlock(call) ??
    waitForTracking(call) ??
    checkSession(call) ??
    waitForReads(call) ??
    // A command that waited after this stage would lose its buffer.
    prepareBuffer(call) ??
    // A command that waited after this stage would be charged twice.
    chargeQuota(call)
  );
}

/** The stages that only a `NodeCommand` has. A function's library determines which facts `prepareCommand` collects. */
function passNodeStages(call: Call, node: NodeCommand): Stop | null {
  return prepareFunctions(call, node) ?? prepareCommand(call, node) ?? waitForMessages(call, node);
}

export class CommandRunner {
  /** True if the last command was simply passed on to one shard. Such a command's cost can be estimated from its size. */
  wasPassedOn = false;
  /** These two are for CLIENT LIST (see `ClientConnection`). */
  lastResolved: Command | null = null;
  commandCount = 0;
  private readonly call: Call;

  constructor(private readonly context: ConnectionContext) {
    this.call = new Call(context);
  }

  /** Runs the parser's current command. If the command has to wait, it is requeued (see `CommandWait.isWaiting`). */
  run(): void {
    const { context } = this;
    const { wait } = context;
    if (wait.resume === Resume.fresh) this.noteArrival();
    wait.onCommandStarted();
    this.wasPassedOn = false;
    const spec = this.lookUp();
    if (spec?.node?.managesSession) return this.runSessionCommand(spec);
    const stop = numberCommand(context, spec) ?? waitForSwap(context) ?? this.check(spec);
    if (stop !== null) return this.stopFor(stop, spec);
    this.accept(this.call);
    wait.onCommandDone();
  }

  /** Replies to a command that the parser skipped because it is too large. */
  rejectOversized(): void {
    const { context } = this;
    this.noteArrival();
    const spec = this.lookUp();
    this.stopFor(numberCommand(context, undefined) ?? { kind: 'denied', text: context.args.excess }, spec);
  }

  /** Replies with an error to input that isn't a valid command. */
  rejectInput(text: string): void {
    this.context.responder.commandIndex = UNKNOWN_COMMAND;
    this.context.replyErrorBytes(text);
  }

  /** Does what must happen only once for each command, however often it waits. */
  private noteArrival(): void {
    const { server, client, responder } = this.context;
    if (server.trace.isOn) responder.observer.traceCommand(server.trace);
    if (client.wantedReplies !== 'on') client.endSkip();
  }

  /** Makes the parser's command the current one. Returns undefined if the listener doesn't have it. */
  private lookUp(): CommandSpec | undefined {
    const { args, commandTable, responder } = this.context;
    const index = findCommandIndex(args);
    const spec = commandTable[index];
    responder.commandIndex = spec === undefined ? UNKNOWN_COMMAND : index;
    return spec;
  }

  /** SESSION isn't numbered, paused, queued or monitored. */
  private runSessionCommand(spec: CommandSpec): void {
    const { context } = this;
    const { command } = this.call.begin(spec);
    const error = validateCommand(command, context.args, this.call);
    const isResumable = context.client.resumable !== null;
    // These say that the client has all replies. It would mistake an error for the next one.
    const isEarly = context.replies.count > 0 && (command.word === 'continue' || command.word === 'release');
    if (isEarly && isResumable) return context.quit();
    if (error === null) return dispatch(context, spec, command);
    context.replyErrorBytes(error.text);
    // The client may not expect a reply, and would mistake it for that of its next command.
    if (isResumable || command.word === 'begin') context.quit();
  }

  private check(spec: CommandSpec | undefined): Stop | null {
    if (spec === undefined) return rejectUnknown(this.context);
    const call = this.call.begin(spec);
    this.lastResolved = call.command;
    return passStages(call);
  }

  // A command that a stage has stopped.

  private stopFor(stop: Stop, spec: CommandSpec | undefined): void {
    const { wait } = this.context;
    if (typeof stop === 'object') {
      if (stop.kind === 'denied' && spec !== undefined) this.deny(spec, stop.text);
      else this.reject(stop.text);
    } else if (stop !== 'handled') return wait.requeue(stop);
    wait.onCommandDone();
  }

  /** Rejects the command. If it is part of a transaction, the whole transaction will fail. */
  private reject(text: string): void {
    const { context } = this;
    const { server, client, responder } = context;
    server.statistics.commands.onRejected(responder.commandIndex);
    if (responder.spec?.name === 'exec') {
      client.transaction.end();
      return context.replyError(`EXECABORT Transaction discarded because of: ${text.replace('ERR ', '')}`);
    }
    client.transaction.fail();
    context.replyErrorBytes(text);
  }

  /** Like `reject`, but also keeps dependent commands from running, such as those pipelined after MULTI or SELECT. */
  private deny({ name, node }: CommandSpec, text: string): void {
    const { context } = this;
    const { transaction, user } = context.client;
    // If the client hasn't logged in, the dependent commands will be rejected anyway.
    if (user === null) return this.reject(text);
    if (name === 'multi') transaction.open();
    if (name === 'discard') transaction.end();
    if (name === 'watch') (transaction.watched ??= new WatchedKeys(context)).lose(WATCH_FAILED);
    this.reject(text);
    if (node?.selectsDatabase && !transaction.isOpen) context.quit();
  }

  // A command that has passed all stages.

  private accept(call: Call): void {
    const { context, command } = call;
    if (command.isDeleting) context.login.noteDeletion(command, context.args, context.nowMs);
    if (call.isQueued) this.enqueue(call);
    else this.execute(call);
  }

  private execute({ context, spec, command, mayBlock, isChecked }: Call): void {
    const { server, client, requests } = context;
    if (client.tracking !== null) server.tracking.onCommand(client.tracking, command, context.args);
    this.wasPassedOn =
      spec.node === undefined &&
      command.onlyKeyAt !== 0 &&
      !isChecked &&
      client.tracking === null &&
      !server.monitors.isActive;
    requests.readsInLog = false;
    if (mayBlock) requests.submitBlocking(command);
    else dispatch(context, spec, command);
    this.commandCount++;
    if (client.tracking !== null) endCaching(client, spec);
    assert(!context.replies.isWriting, 'a command began a reply but did not end it');
    if (server.monitors.isActive) context.responder.observer.reportToMonitors(command);
  }

  /** Queues the command for EXEC. */
  private enqueue({ context, spec, command }: Call): void {
    const { server, args, responder } = context;
    const { transaction } = context.client;
    // A command that is too large fails the whole transaction, because later commands may delete the data's only copy.
    const hasLimits = command.id !== 0 && command.hasWholeKeys(args.count);
    const rejection =
      (hasLimits && limitErrorOf(command, args, server.valueBytesMax)) ||
      transaction.add(responder.commandIndex, args, server.limits.commandBytesMax);
    if (rejection !== null) return this.reject(rejection);
    this.commandCount++;
    transaction.hasLateCommands ||= spec.access === ShardAccess.none;
    transaction.mayWrite ||= spec.access === ShardAccess.once;
    transaction.removesData ||= command.removesData;
    transaction.isPausedAsWrite ||= isPausedAsWrite(context, spec, command);
    context.login.audit.onQueued();
    if (spec.node?.usesFunctions) {
      transaction.usesFunctions = true;
      transaction.changesFunctions ||= command.isWrite;
    }
    // Queuing a command reads no keys, so it counts no hits or misses.
    server.encoder.values = server.encoder.nulls = 0;
    writeSimple(context.beginReply(), 'QUEUED');
    context.endReply(Outcome.ok);
    if (server.monitors.isActive) responder.observer.reportToMonitors(command);
  }
}

/** CLIENT CACHING applies to the next command, or to a whole transaction. */
function endCaching({ tracking, transaction }: ClientState, { name }: CommandSpec): void {
  if (tracking !== null && !transaction.isOpen && name !== 'client') tracking.caching = null;
}
