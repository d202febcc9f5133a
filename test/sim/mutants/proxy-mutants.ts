/** Mutants that each make the proxy hide a loss, or wait without a deadline. */
import type { Mutant } from './mutant.js';

export const PROXY_MUTANTS: readonly Mutant[] = [
  {
    name: 'proxy-forgets-scripts',
    rule: 'a moved connection sends nothing until its node has the scripts',
    arena: { kind: 'proxy', scenario: 'scriptsSurviveRestart' },
    file: 'src/proxy/upstream.ts',
    find: ' || !this.hasScripts()) return;',
    replace: ') return;',
  },
  {
    name: 'proxy-hides-lost-script',
    rule: "a connection is closed if a script can't be loaded again",
    arena: { kind: 'proxy', scenario: 'unknownScriptIsLost' },
    file: 'src/proxy/scripts.ts',
    find: "Number(reply === '0' && script.isNeeded)",
    replace: '0',
  },
  {
    name: 'proxy-undoes-flush',
    rule: "a flushed script isn't loaded again",
    arena: { kind: 'proxy', scenario: 'flushedScriptsStayFlushed' },
    file: 'src/server/api/script-store.ts',
    find: 'this.flushedMs = this.deps.clock.monoMs();',
    replace: '',
  },
  {
    name: 'lookup-resent-as-command',
    rule: "a command that its lookup didn't find is sent again",
    arena: { kind: 'proxy', scenario: 'ownReplicaStalls' },
    file: 'src/server/gateway/sessions/session-writes.ts',
    find: 'if (table.has(pendingIndex, Mark.inDoubt)) return;',
    replace: '',
  },
  {
    name: 'proxy-hides-new-cluster',
    rule: 'a connection never moves to another cluster',
    arena: { kind: 'proxy', scenario: 'clusterRestartsEmpty' },
    file: 'src/proxy/upstream.ts',
    find: "else this.giveUp('the nodes now belong to another cluster');",
    replace: '',
  },
  {
    name: 'proxy-trusts-stale-health',
    rule: "a connection doesn't move to a node that is about to report the same outage",
    arena: { kind: 'proxy', scenario: 'outageIsNoticedUnevenly' },
    file: 'src/proxy/upstream.ts',
    find: ' && !node.hasNewOutage',
    replace: '',
  },
  {
    name: 'hold-stops-deadline',
    rule: "holding a pop doesn't extend its deadline in an outage",
    arena: { kind: 'proxy', scenario: 'heldPopKeepsDeadline' },
    file: 'src/proxy/upstream.ts',
    find: ' && this.isApplicationSlow)',
    replace: ')',
  },
  {
    name: 'reply-resets-deadline',
    rule: "a reply to one command doesn't extend the deadline of the next",
    arena: { kind: 'proxy', scenario: 'faultsInARow' },
    file: 'src/proxy/upstream.ts',
    find: 'if (this.queue.received >= this.stalledUpTo) this.stalledMs = 0;',
    replace: 'this.stalledMs = 0;',
  },
];
