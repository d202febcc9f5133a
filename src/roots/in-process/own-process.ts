/**
 * What the nodes in this process know about each other. They can read each other's memory anyway, so they share a join
 * token, and an application doesn't have to pass one from node to node.
 */
import { createImplicitToken, createSystemEntropy } from '../../adapters/index.js';

interface OwnProcess {
  readonly joinToken: string;
  /** The gRPC addresses of the embedded nodes that are running. */
  readonly endpoints: Set<string>;
}

/** All copies of this module share the object. */
const OWN_PROCESS = Symbol.for('quorate.ownProcess');

export function ownProcess(): OwnProcess {
  return ((globalThis as { [OWN_PROCESS]?: OwnProcess })[OWN_PROCESS] ??= {
    joinToken: createImplicitToken(createSystemEntropy()),
    endpoints: new Set(),
  });
}
