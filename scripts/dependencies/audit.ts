/**
 * Evaluates the output of `npm audit --json`. The exit code isn't enough, because it is the same for a vulnerability
 * and for a registry that doesn't support audits, like many mirrors.
 */
export interface AuditVerdict {
  readonly outcome: 'ok' | 'FAILED' | 'SKIPPED';
  readonly text: string;
}

interface AuditOutput {
  readonly vulnerabilities?: Readonly<Record<string, { readonly severity: string }>>;
  /** Why the request to the registry failed. */
  readonly message?: string;
}

export function checkAudit(output: string): AuditVerdict {
  const { vulnerabilities, message } = parse(output);
  if (vulnerabilities !== undefined) {
    const found = Object.entries(vulnerabilities).map(([name, { severity }]) => `${name} (${severity})`);
    return found.length === 0
      ? { outcome: 'ok', text: 'no shipped package has a known vulnerability' }
      : { outcome: 'FAILED', text: `${found.join(', ')}; \`npm audit --omit dev\` shows what to update` };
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
