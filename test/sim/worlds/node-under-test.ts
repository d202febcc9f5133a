/** Builds the real node as the server does, optionally with a planted bug in its consensus core or state machine. */
import { connectWith, TagSweep } from '../../../src/client/index.js';
import { createKv } from '../../../src/shard/kv/index.js';
import { createNode, type CreateNodeOptions } from '../../../src/server/node/index.js';
import { createRaft } from '../../../src/replication/raft/index.js';
import { breakRaft, type BreakRule } from '../bugs/break-rules.js';
import { brokenKv, isKvBug, type KvBug } from '../bugs/kv-bugs.js';
import type { CreateSimNode } from '../world/cluster.js';

export function nodeUnderTest(rule: BreakRule | KvBug | null, more: CreateNodeOptions = {}): CreateSimNode {
  const create = rule === null || isKvBug(rule) ? createRaft : breakRaft(createRaft, rule);
  const createMachine = rule !== null && isKvBug(rule) ? brokenKv.bind(null, rule) : createKv;
  return (ports, settings, onRaft, onKv, kvOptions) =>
    createNode(ports, settings, {
      // A real import would take real time, so the run wouldn't depend only on its seed.
      loadSdk: () => Promise.resolve({ connectWith, TagSweep }),
      ...more,
      createRaft: (options, initial) => {
        const raft = create(options, initial);
        onRaft(raft);
        return raft;
      },
      createKv: (options) => {
        const kv = createMachine({ ...options, ...kvOptions });
        // Tests wrap these methods in various orders. Each order would create another V8 shape, and slow down all runs.
        const { apply, continueApply, continueRead } = kv;
        Object.assign(kv, { apply, continueApply, continueRead });
        onKv(kv);
        return kv;
      },
    });
}
