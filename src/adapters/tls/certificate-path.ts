/**
 * Finds the path from a certificate to a root CA, to tell which certificate expires first and what is missing. Whether the
 * path is acceptable in every other respect is left to OpenSSL (self-handshake.ts).
 */
import type { X509Certificate } from 'node:crypto';

export interface CertificatePath {
  /** The certificate itself, then its issuers, as far as they are known. */
  readonly certificates: readonly X509Certificate[];
  /** Whether it ends at a root in the CA file. */
  readonly isTrusted: boolean;
}

export function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

/** When the first of them expires; Infinity if there are none. */
export function expiryMsOf(certificates: readonly X509Certificate[]): number {
  return Math.min(...certificates.map(({ validTo }) => Date.parse(validTo)));
}

/**
 * `chain`: the certificate and its intermediates. A renewed or cross-signed CA allows several paths. The best one is
 * trusted, is already valid, and expires last.
 */
export function findPath(
  chain: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
  nowMs: number,
): CertificatePath {
  const issuers = [...authorities, ...chain.slice(1)];
  const hasBegun = ({ certificates }: CertificatePath): boolean =>
    certificates.every(({ validFrom }) => Date.parse(validFrom) <= nowMs);
  const bestFirst = (a: CertificatePath, b: CertificatePath): number =>
    Number(b.isTrusted) - Number(a.isTrusted) ||
    Number(hasBegun(b)) - Number(hasBegun(a)) ||
    expiryMsOf(b.certificates) - expiryMsOf(a.certificates);
  const extend = (certificates: readonly X509Certificate[]): CertificatePath => {
    const last = certificates.at(-1);
    if (last === undefined) return { certificates, isTrusted: false };
    if (isRoot(last) && includes(authorities, last)) return { certificates, isTrusted: true };
    const longer = issuers
      .filter(
        (next) => !includes(certificates, next) && last.checkIssued(next) && last.verify(next.publicKey),
      )
      .map((next) => extend([...certificates, next]));
    return longer.sort(bestFirst)[0] ?? { certificates, isTrusted: false };
  };
  return extend(chain.slice(0, 1));
}

function includes(certificates: readonly X509Certificate[], wanted: X509Certificate): boolean {
  return certificates.some(({ fingerprint256 }) => fingerprint256 === wanted.fingerprint256);
}
