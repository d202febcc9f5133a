/** What an administrator has to confirm before a plan begins. The command line and the web console ask in the same words. */
import type { AdminRequest } from '../ports/index.js';

/** Undefined: the request is not dangerous. */
export function dangerOf(request: AdminRequest): string | undefined {
  switch (request.action) {
    case 'drain':
      return `node ${request.node} gives all its replicas to others`;
    case 'remove':
      return `node ${request.node} leaves the cluster for good`;
    case 'abort':
      return `plan ${request.plan} ends half done`;
    case 'recover':
      return `shard ${request.group} continues from replica ${request.replica} alone, and what only the others had is lost`;
    case 'skip':
      return `request ${request.position} of entry ${request.index} in shard ${request.group} becomes an error permanently`;
    default:
      return undefined;
  }
}
