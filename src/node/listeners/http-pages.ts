/**
 * The HTTP pages of a node: `/healthz`, `/readyz`, `/metrics`. Supervisors ask for the first two, and need no login. All other
 * paths belong to the API and the console.
 */
import { ACTS } from '../../access/index.js';
import { isOwnHost, refusalOfHost, type HttpApi } from '../../api/index.js';
import type { HttpRequest, HttpResponse } from '../../ports/index.js';
import type { NodeStatus } from '../api.js';
import { nameGroups } from '../readiness.js';
import { exposureOf, httpApiOf, type NodeHttpApiDeps } from './http-api.js';

const STATUSES: Readonly<Record<string, number>> = { UNAUTHENTICATED: 401, QUOTA_EXCEEDED: 429 };

const PAGES = ['/healthz', '/readyz', '/metrics'];
const ONLY_GET: HttpResponse = {
  status: 405,
  contentType: 'text/plain',
  body: 'only GET and HEAD are served here\n',
  headers: { allow: 'GET, HEAD' },
};
const ASK_FOR_PASSWORD = { 'www-authenticate': 'Basic realm="quorate", charset="UTF-8"' };

type Answer = (response: HttpResponse) => void;

export interface HttpPagesDeps extends NodeHttpApiDeps {
  readonly status: () => NodeStatus;
}

/** Returns the handler of the HTTP listener. */
export function httpPages(deps: HttpPagesDeps): (request: HttpRequest, answer: Answer) => void {
  let api: HttpApi | undefined;
  return (request, answer) => {
    if (!PAGES.includes(request.path)) (api ??= httpApiOf(deps)).serve(request, answer);
    else if (request.method !== 'GET' && request.method !== 'HEAD') answer(ONLY_GET);
    else servePage(request, deps, answer);
  };
}

function servePage(request: HttpRequest, deps: HttpPagesDeps, send: Answer): void {
  const { ports, logins } = deps;
  const exposure = exposureOf(deps.settings);
  // Load balancers probe under any name. A foreign page may be behind such a name, so it gets the status without the details.
  const isStatusOnly = request.path !== '/metrics' && !isOwnHost(request, exposure);
  const answer: Answer = (response) =>
    send(isStatusOnly ? { ...response, contentType: 'text/plain', body: '' } : response);
  switch (request.path) {
    case '/healthz': {
      const whyDead = deps.member()?.readiness.whyDead() ?? '';
      answer({ status: whyDead === '' ? 200 : 503, contentType: 'text/plain', body: `${whyDead || 'ok'}\n` });
      return;
    }
    case '/readyz': {
      const status = deps.status();
      const { ready, missing, unserved, addressProblems, secretProblems } = status;
      const others = unserved.length === 0 ? {} : { unserved: nameGroups(unserved) };
      const problems = addressProblems.length === 0 ? {} : { addressProblems };
      const secrets = secretProblems.length === 0 ? {} : { secretProblems };
      const body = JSON.stringify({ ready, missing, ...others, ...problems, ...secrets }) + '\n';
      answer({ status: status.ready ? 200 : 503, contentType: 'application/json', body });
      return;
    }
    default:
      logins.checkPage(
        request.caller,
        request.header('authorization'),
        logins.correlationIdOf(request.header('traceparent')),
        ACTS.metrics,
        (login) => refusalOfHost(request, login, exposure),
        (failure) => {
          if (failure === null)
            ports.renderMetrics((body, contentType) => answer({ status: 200, contentType, body }));
          else
            answer({
              status: STATUSES[failure.code] ?? 403,
              contentType: 'text/plain',
              body: `${failure.message}\n`,
              headers: failure.code === 'UNAUTHENTICATED' ? ASK_FOR_PASSWORD : {},
            });
        },
      );
  }
}
