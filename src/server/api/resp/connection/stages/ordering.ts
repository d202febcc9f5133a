/** The stages that make a command wait, so that it doesn't overtake earlier commands or a CLIENT PAUSE. */
import { gather, type GroupId, type NodeId } from '../../../../../foundation/base/index.js';
import { ANY_SHARD } from '../../client-state.js';
import { ShardAccess, type NodeCommand } from '../../command-context.js';
import { isPausedAsWrite } from '../../dispatch.js';
import { Resume } from '../command-wait.js';
import type { ConnectionContext } from '../connection-context.js';
import type { Call, Stop } from './stage.js';

/**
 * Waits until every shard has applied the swap before this command. The command could otherwise remove the elements that
 * the swap brings to a blocked client.
 */
export function waitForSwap(context: ConnectionContext): Stop | null {
  const { wait } = context;
  if (!wait.followsSwap) return null;
  if (context.replies.count > 0) return 'allReplies';
  if (context.queue.isFinishing) return waitUntilFinished(context);
  wait.followsSwap = false;
  return null;
}

/** As a part of `waitForSwap`, the closure would allocate a context for every command. */
function waitUntilFinished({ queue, wait }: ConnectionContext): Stop {
  queue.afterFinishing(() => wait.resumeAt(Resume.atStart));
  return 'callback';
}

export function waitForPause({ context, spec, command }: Call): Stop | null {
  const { pause } = context.server;
  if (!pause.isActive || context.routing.mode === 'sentinel') return null;
  return pause.holds(isPausedAsWrite(context, spec, command)) ? 'pause' : null;
}

/**
 * A script's messages are sent by its shard's leader, and those of PUBLISH by this node. To keep the connection's
 * messages in order, each kind waits until the other has arrived.
 */
export function waitForMessages({ context }: Call, node: NodeCommand): Stop | null {
  const { client, server, queue, wait } = context;
  const { publishes, mayWrite, runsCommands } = node;
  const shards = publishes ? client.scriptShards : null;
  const followsOtherKind = shards !== null || (wait.followsPublish && (mayWrite ?? runsCommands) === true);
  if (followsOtherKind && server.shardMessages.isWanted && context.replies.count > 0) return 'allReplies';
  if (publishes || followsOtherKind) wait.followsPublish = publishes === true;
  if (shards === null) return null;
  client.scriptShards = queue.plannedShards = null;
  return server.shardMessages.isWanted ? waitForLeaders(context, shards) : null;
}

/** Waits until the leaders of these shards have delivered their messages. */
function waitForLeaders(
  { server, queue, wait }: ConnectionContext,
  shards: ReadonlySet<GroupId>,
): Stop | null {
  const { gateway, directory, shardMessages } = server;
  const ids = shards.has(ANY_SHARD) ? gateway.shards().map(({ shard }) => shard) : [...shards];
  const leaders = new Set(ids.map((shard) => directory.leaderOf(shard)));
  // This node's own shards use the same links as the PUBLISH, so only unsent messages can be overtaken.
  if (!shardMessages.hasBacklog && !queue.isFinishing) leaders.delete(directory.nodeId);
  if (leaders.size === 0 && !queue.isFinishing) return null;
  const sync = (leader: NodeId, done: () => void): void => shardMessages.sync(leader, 0, done);
  // A shard sends the messages of a cross-shard request when it applies the request, which may be after the reply.
  queue.afterFinishing(() => gather([...leaders], sync, () => wait.resumeAt(Resume.atStart)));
  return 'callback';
}

/** A command that may block starts only when all earlier commands have their replies. */
export function waitToBlock(call: Call): Stop | null {
  const { context, command } = call;
  call.mayBlock =
    command.waitOf !== undefined &&
    !call.isQueued &&
    context.server.gateway.mayBlock(context.client.database, command, context.args);
  return call.mayBlock && context.replies.count > 0 ? 'allReplies' : null;
}

/** Until CLIENT TRACKING has its reply, a key could change after a read without an invalidation. */
export function waitForTracking({ context }: Call): Stop | null {
  return context.client.tracking?.isReady === false && context.replies.count > 0 ? 'allReplies' : null;
}

/**
 * A read whose result finds no room is repeated later, and would then see this command's write. So a command that runs only
 * once waits for such reads. If it is a read itself, it also waits until there is room for its own result.
 */
export function waitForReads({ context, spec, command, isQueued }: Call): Stop | null {
  if (spec.access !== ShardAccess.once || isQueued) return null;
  const { wait, client } = context;
  const isExec = spec.node?.runsCommands === true;
  const removesData = isExec ? client.transaction.removesData : command.removesData;
  const reads = removesData ? 'readsBeforeRemoval' : 'earlierReads';
  if (wait.lasts(reads)) return reads;
  const onlyReadsKeys = isExec ? !client.transaction.mayWrite : !spec.isWrite && spec.command.keys.length > 0;
  return onlyReadsKeys && wait.lasts('memory') ? 'memory' : null;
}
