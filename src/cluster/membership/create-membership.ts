/** Creates the components through which a cluster member knows about the other nodes and calls them. */
import { META_GROUP } from '../../foundation/base/index.js';
import { encodeMetaState } from '../meta/index.js';
import type { AddressProblems } from './addresses.js';
import { MemberLiveness } from './cluster-view.js';
import { Directory } from './directory.js';
import { ElectionWaits } from './election-waits.js';
import { Gossip, LeaderHintCache, type GossipDeps } from './gossip.js';
import { handleJoin, handleJoinToken } from './join-calls.js';
import type { CallHandlers, MemberContext, MemberCore } from './member-context.js';
import { MetaClient } from './meta-client.js';
import { NodeCalls } from './node-calls.js';
import { PeerRegistry } from './peer-registry.js';
import { NodeRegistration, type NodeRegistrationDeps } from './registration.js';
import { SeedNodes } from './seed-nodes.js';
import { createServedGroups, type ServedGroupsDeps } from './served-groups.js';

export interface MembershipDeps
  extends
    Pick<GossipDeps, 'onHints' | 'onLostSlotMigrations'>,
    Pick<NodeRegistrationDeps, 'giveUpMembership' | 'onRejected'>,
    Required<Pick<ServedGroupsDeps, 'blocked'>> {
  readonly addressProblems: AddressProblems;
  readonly storeHints: (bytes: Uint8Array) => void;
}

export type MembershipParts = ReturnType<typeof createMembership>;

export function createMembership(core: MemberCore, deps: MembershipDeps) {
  const { nodeId, bootNumber, self, host, view, settings, ports, controlClient: client } = core;
  const calls = new NodeCalls({ host, view, client });
  const meta = new MetaClient({ self, host, view, calls, client });
  const liveness = new MemberLiveness(core);
  const served = createServedGroups({ ...core, ...deps, liveness });
  const elections = new ElectionWaits({ ...core, served });
  const context: MemberContext = {
    ...core,
    calls,
    meta,
    elections,
    liveness,
    silentNodes: () => liveness.silentNodes(),
  };
  const all = { ...context, ...deps };
  const book = new PeerRegistry({ node: nodeId, bootNumber, addresses: self.addresses }, ports.peers);
  const gossip = new Gossip({ ...all, book });
  const directory = new Directory(context);
  const registration = new NodeRegistration({ ...all, join: settings.join });
  const seeds = new SeedNodes({
    ...all,
    book,
    fatal: ports.fatal,
    hasMetaLeader: () => !served.leaderless().includes(META_GROUP),
    checkMembership: () => registration.registerAgain(),
  });
  const hintCache = new LeaderHintCache(view.hints, deps.storeHints);

  const handlers = {
    join: (request, reply) => handleJoin(context, request, reply),
    joinToken: (request, reply) =>
      handleJoinToken({ ...ports, clock: host.clusterClock.forValidity }, request, reply),
    report: ({ group, members }, reply) =>
      meta.report(group, members, (failure, outcome) => {
        if (outcome === null) reply(failure, null);
        else reply(null, { state: encodeMetaState(outcome.state) });
      }),
  } satisfies Partial<CallHandlers>;
  const services = [book, seeds, registration, hintCache, elections];
  /** These services publish leader changes. Keep their order, so that clients are notified before other nodes are. */
  const publishers = [served, directory, gossip];
  return {
    context,
    handlers,
    services,
    publishers,
    book,
    gossip,
    directory,
    served,
    registration,
    seeds,
    hintCache,
  };
}
