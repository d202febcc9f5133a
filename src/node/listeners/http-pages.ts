/** The HTTP pages of a node: `/healthz`, `/readyz`, `/metrics`. Supervisors ask for the first two, and need no login. */
import { ACTS } from '../../api/access/index.js';
import type { HttpRequest, HttpResponse } from '../../ports/index.js';
import type { CallLogins } from '../access/call-logins.js';
import type { NodePorts, NodeStatus } from '../api.js';
import { nameGroups } from '../readiness.js';

const STATUSES: Readonly<Record<string, number>> = { UNAUTHENTICATED: 401, QUOTA_EXCEEDED: 429 };

export function httpPage(
  { path, caller, authorization }: HttpRequest,
  ports: NodePorts,
  logins: CallLogins,
  status: NodeStatus,
  answer: (response: HttpResponse) => void,
): void {
  switch (path.split('?')[0]) {
    case '/healthz':
      answer({ status: 200, contentType: 'text/plain', body: 'ok\n' });
      return;
    case '/readyz': {
      const { ready, missing, unserved, addressProblems, secretProblems } = status;
      const others = unserved.length === 0 ? {} : { unserved: nameGroups(unserved) };
      const problems = addressProblems.length === 0 ? {} : { addressProblems };
      const secrets = secretProblems.length === 0 ? {} : { secretProblems };
      const body = JSON.stringify({ ready, missing, ...others, ...problems, ...secrets }) + '\n';
      answer({ status: status.ready ? 200 : 503, contentType: 'application/json', body });
      return;
    }
    case '/metrics':
      logins.checkPage(caller, authorization, ACTS.metrics, (failure) => {
        if (failure === null)
          ports.renderMetrics((body, contentType) => answer({ status: 200, contentType, body }));
        else
          answer({
            status: STATUSES[failure.code] ?? 403,
            contentType: 'text/plain',
            body: `${failure.message}\n`,
          });
      });
      return;
    default:
      answer({ status: 404, contentType: 'text/plain', body: 'there are /healthz, /readyz and /metrics\n' });
  }
}
