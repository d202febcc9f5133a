/**
 * Answers the call `events`. The leader of the meta group has the whole list. When it doesn't answer, which is when events are
 * needed most, any replica's copy is taken. Reading wakes no group.
 */
import { META_GROUP, type NodeId } from '../../../base/index.js';
import type { Host } from '../../../host/index.js';
import { EVENTS_MAX, MetaMachine, type EventList } from '../../../meta/index.js';
import { EVENT_SEVERITIES, type EventsRequest, type EventsResponse } from '../../../ports/index.js';
import type { ClusterView } from '../../cluster/cluster-view.js';
import type { MemberLiveness } from '../../cluster/member-liveness.js';
import { leadingMetaReplica } from '../../cluster/meta-history.js';
import { noLeaderOf, type Answered, type NodeCalls } from '../../cluster/node-calls.js';

const LIMIT_DEFAULT = 200;
const CALL_MS = 2000;
const SEVERITIES = new Map<string, string>(Object.entries(EVENT_SEVERITIES));

export interface EventReaderDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly calls: NodeCalls;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
}

/** The list as this node's replica of the meta group has it; null without such a replica. */
export function eventListOn(host: Pick<Host, 'replica'>): EventList | null {
  const machine = host.replica(META_GROUP)?.machine;
  return machine instanceof MetaMachine ? machine.events : null;
}

export function answerEvents(deps: EventReaderDeps, request: EventsRequest, reply: Answered<'events'>): void {
  const { nodeId, host, view, calls, liveness } = deps;
  const leads = leadingMetaReplica(host, view) !== null;
  const others = eventListOn(host) === null ? view.replicasOf(META_GROUP).map(({ node }) => node) : [];
  const asked = leads || request.forwarded ? [] : [...new Set([calls.otherLeader(META_GROUP), ...others])];
  const askNext = ([node, ...rest]: readonly NodeId[]): void => {
    if (node !== undefined) {
      return calls.ask(node, 'events', { ...request, forwarded: true }, CALL_MS, (_, response) =>
        response === null ? askNext(rest) : reply(null, response),
      );
    }
    const list = eventListOn(host);
    if (list === null) reply(noLeaderOf(META_GROUP), null);
    else reply(null, selectEvents(list, request, !leads));
  };
  askNext(asked.filter((node) => node !== 0 && node !== nodeId && liveness.isAlive(node)));
}

export function selectEvents(list: EventList, request: EventsRequest, isStale: boolean): EventsResponse {
  const { afterId, sinceMs } = request;
  const limit = Math.min(request.limit || LIMIT_DEFAULT, EVENTS_MAX);
  const kinds = new Set(request.kinds);
  const matching = list.all.filter(
    ({ id, atMs, kind }) => id > afterId && atMs >= sinceMs && (kinds.size === 0 || kinds.has(kind)),
  );
  const chosen = afterId === 0 ? matching.slice(-limit) : matching.slice(0, limit);
  const cutAtId = chosen.length < matching.length ? chosen.at(-1)?.id : undefined;
  // After a recovery of the meta group the ids may be lower than those that a watcher has seen. A copy may only be behind.
  const lastId = cutAtId ?? (isStale ? Math.max(afterId, list.lastId) : list.lastId);
  const events = chosen.map((event) => ({ ...event, severity: SEVERITIES.get(event.kind) ?? 'info' }));
  return { events, lastId, isStale };
}
