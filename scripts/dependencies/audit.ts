/**
 * Evaluates the output of `npm audit --json`. The exit code isn't enough, because it is the same for a vulnerability
 * and for a registry that doesn't support audits, like many mirrors. The audit includes development dependencies,
 * because the bundled packages are among them, so findings in packages that aren't shipped are ignored here.
 */
import type { LockedPackage } from './locked-packages.js';

export interface AuditVerdict {
  readonly outcome: 'ok' | 'FAILED' | 'SKIPPED';
  readonly text: string;
}

interface Vulnerability {
  readonly severity: string;
  /** The directories of the affected copies of the package. */
  readonly nodes: readonly string[];
}

interface AuditOutput {
  readonly vulnerabilities?: Readonly<Record<string, Vulnerability>>;
  /** Why the request to the registry failed. */
  readonly message?: string;
}

export function checkAudit(output: string, packages: readonly LockedPackage[]): AuditVerdict {
  const { vulnerabilities, message } = parse(output);
  if (vulnerabilities !== undefined) {
    const unshipped = new Set(
      packages.filter(({ isShipped }) => !isShipped).map(({ directory }) => directory),
    );
    const found = Object.entries(vulnerabilities)
      .filter(([, { nodes }]) => nodes.some((directory) => !unshipped.has(directory)))
      .map(([name, { severity }]) => `${name} (${severity})`);
    return found.length === 0
      ? { outcome: 'ok', text: 'no shipped package has a known vulnerability' }
      : { outcome: 'FAILED', text: `${found.join(', ')}; \`npm audit\` shows what to update` };
  }
  return message === undefined
    ? { outcome: 'FAILED', text: `npm audit returned no report: ${output.trim() || 'it printed nothing'}` }
    : {
        outcome: 'SKIPPED',
        text: `vulnerabilities were NOT checked, because the registry returned no audit (${message})`,
      };
}

function parse(output: string): AuditOutput {
  try {
    return JSON.parse(output) as AuditOutput;
  } catch {
    return {};
  }
}
