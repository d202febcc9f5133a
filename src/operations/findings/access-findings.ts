/** What is open in a cluster: listeners without logins or without TLS, and gaps in the audit trail. */
import { parseStatus } from '../node-status.js';
import type { Facts, NodeFacts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';
import { nodesText } from './node-reports.js';

/** `AccessStatus` of node/access/node-access.ts. Older builds don't report it. */
interface Reported {
  readonly hasUsers: boolean;
  readonly isOpen: boolean;
  readonly isRecovery: boolean;
  readonly openListeners: readonly string[];
  readonly plainListeners: readonly string[];
}

const CLOSE = 'quorate user disable default';

export function findInAccess({ nodes }: Facts): Finding[] {
  const reports = nodes.flatMap((node) => {
    const { access } = (node.status === null ? {} : parseStatus(node.status)) as { access?: Reported };
    return access === undefined ? [] : [{ id: node.id, ...access }];
  });
  const listeners = (kind: 'openListeners' | 'plainListeners'): string => {
    const having = reports.filter((report) => report[kind].length > 0);
    const names = new Set(having.flatMap((report) => report[kind]));
    return having.length === 0 ? '' : `${[...names].join(', ')} of ${nodesText(having.map(({ id }) => id))}`;
  };
  const [open, plain] = [listeners('openListeners'), listeners('plainListeners')];
  const found: Finding[] = [];
  const what =
    open === ''
      ? 'there are users, but clients on the machines of nodes need no login'
      : `other machines need no login at ${open}`;
  if (reports.some(({ hasUsers, isOpen }) => hasUsers && isOpen)) {
    found.push(notice('login_optional', what, 'once all clients log in, refuse the others', CLOSE));
  } else if (open !== '') {
    const next = 'add an administrator, and a user for each program (docs/security.md)';
    found.push(notice('users_none', what, next, 'quorate user add admin --role admin'));
  }
  if (plain !== '') {
    const next =
      'give the nodes certificates, and restart them one by one (docs/security.md, "From plain to TLS")';
    found.push(notice('tls_off', `other machines can connect without TLS to ${plain}`, next));
  }
  for (const { id } of reports.filter(({ isRecovery }) => isRecovery)) {
    const next = 'start it again without auth.recovery';
    found.push(wrong('recovery_on', `node ${id} lets every client on its machine do everything`, next));
  }
  return [...found, ...nodes.flatMap(judgeAuditTrail)];
}

function judgeAuditTrail({ id, metrics }: NodeFacts): Finding[] {
  const lost = metrics?.sum('audit_lost_total') ?? 0;
  if (lost === 0) return [];
  const next = 'its log says why: make audit.folder writable, or record less (audit.data)';
  return [
    notice('audit_lost', `node ${id} has lost lines of its audit trail since it was started: ${lost}`, next),
  ];
}
