/**
 * Finds out whether an earlier start of a node still runs, when the node seems to start again
 * (docs/decisions/0017-who-is-refused.md).
 *
 * A copy of a data directory that was made while the node ran starts with the same boot number as a restart of the node would.
 * The difference is that before a restart the earlier process ended. So the leader of the meta group calls the address of the
 * earlier start. If nothing answers, the earlier process has ended or hangs, and the new start is accepted.
 */
import type { MetaState } from '../../meta/index.js';
import type { ControlClient, ControlFailure, Instance } from '../../ports/index.js';
import { callNode } from './node-calls.js';

/** A process that runs answers at once. A host that is gone never does, and then the new start has to wait for this time. */
const ANSWER_MS = 1000;

/** `done` gets the refusal of `start` when an earlier start of its node runs, else null. */
export function findDuplicateInstance(
  state: MetaState,
  start: Instance,
  /** This node, which leads the meta group. */
  self: Instance,
  client: ControlClient,
  done: (refusal: ControlFailure | null) => void,
): void {
  const node = state.nodes.find(({ instanceId }) => instanceId === start.instanceId);
  const before = state.profiles.find((profile) => profile.node === node?.id);
  if (node === undefined || before === undefined || before.bootNumber >= start.profile.bootNumber) {
    done(null);
    return;
  }
  const answered = (running: Instance | null): void => {
    const isRunning = running?.instanceId === node.instanceId && running.profile.nonce === before.nonce;
    done(isRunning ? refusalOf(node.id, running.addresses.grpc) : null);
  };
  if (self.instanceId === node.instanceId) {
    answered(self);
    return;
  }
  const request = { from: self, clusterId: state.clusterId };
  callNode(client, node, 'hello', request, ANSWER_MS, (_, response) => answered(response?.self ?? null));
}

function refusalOf(node: number, address: string): ControlFailure {
  const message =
    `node ${node} runs at ${address}, and this data directory is a copy that was taken of it while it ran. ` +
    'Start this one with an empty directory: it joins as a node of its own';
  return { code: 'OLD_DATA_DIRECTORY', message };
}
