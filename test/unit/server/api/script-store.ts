/** The script store of a lone node, whose meta group is a variable. */
import { FunctionStore, ScriptStore } from '../../../../src/server/api/index.js';
import type { MessageBus } from '../../../../src/cluster/bus/index.js';
import type { CompiledScripts } from '../../../../src/shard/kv/index.js';
import { applyMetaCommand, encodeStoreFunctions } from '../../../../src/cluster/meta/commands.js';
import { EMPTY_META, type MetaState } from '../../../../src/cluster/meta/state.js';
import type { Clock, Timers } from '../../../../src/foundation/ports/index.js';

export function emptyView(): { state: MetaState; update: () => boolean } {
  return { state: EMPTY_META, update: () => true };
}

export function createScriptStore(
  compiled: CompiledScripts,
  bus: MessageBus,
  time: Clock & Timers,
  view = emptyView(),
): ScriptStore {
  const functions = new FunctionStore({
    whyLoading: () => null,
    nodeId: 1,
    view,
    bus,
    clock: time,
    timers: time,
    createSha1: compiled.createSha1,
    meta: {
      read: (done) => done(null, { id: 0, state: view.state }),
      storeFunctions: (change, done) => {
        view.state = applyMetaCommand(view.state, encodeStoreFunctions(change)).state;
        done(null, { id: 0, state: view.state });
      },
    },
  });
  return new ScriptStore({ compiled, bus, functions, clock: time });
}
