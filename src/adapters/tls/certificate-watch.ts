/**
 * Looks every few seconds whether files with certificates have changed, and loads them again. Events of the file system would
 * miss some changes: on network disks, and where a folder is replaced through a link, as Kubernetes does it.
 *
 * A certificate and its key are two files. So a change counts once nothing has changed since the last look. Files that
 * were rejected are tried again at every look, because a certificate that is not valid yet becomes valid without a change.
 */
import { stat } from 'node:fs/promises';
import { isPem } from './certificate-files.js';
import type { Certificates } from './certificates.js';

const LOOK_EVERY_MS = 5_000;

export interface CertificateWatch {
  /** Loads all files again, whether they have changed or not. */
  reload(): void;
  stop(): void;
}

/** `onReload`: files were loaded, or could not be (`certificates.problems`). */
export function watchCertificates(
  all: readonly Certificates[],
  onReload: (certificates: Certificates, hasChanged: boolean) => void = () => undefined,
  everyMs = LOOK_EVERY_MS,
): CertificateWatch {
  const load = async (certificates: Certificates, isRetry = false): Promise<void> => {
    const before = certificates.problems.join();
    const hasChanged = await certificates.reload();
    if (!isRetry || certificates.problems.join() !== before) onReload(certificates, hasChanged);
  };
  const lookers = all.map((certificates) =>
    createLooker(certificates, (isRetry) => load(certificates, isRetry)),
  );
  const timer = setInterval(() => lookers.forEach((look) => void look()), everyMs);
  timer.unref();
  return {
    reload: () => all.forEach((certificates) => void load(certificates)),
    stop: () => clearInterval(timer),
  };
}

function createLooker(
  certificates: Certificates,
  load: (isRetry: boolean) => Promise<void>,
): () => Promise<void> {
  // The files may have changed before the first look, so they are loaded once in any case.
  let inForce: string | null = null;
  let before: string | null = null;
  return async () => {
    const now = await stateOf(certificates);
    const isStable = now === before;
    before = now;
    const isRetry = now === inForce;
    if (!isStable || (isRetry && certificates.problems.length === 0)) return;
    inForce = now;
    await load(isRetry);
  };
}

async function stateOf({ files }: Certificates): Promise<string> {
  const paths = [files.cert, files.key, files.ca].filter((file) => file !== '' && !isPem(file));
  const states = await Promise.all(
    paths.map((file) =>
      stat(file).then(
        // Unlike the modification time, `ctimeMs` also changes with the owner and the permissions.
        ({ ctimeMs, size, ino }) => `${ctimeMs} ${size} ${ino}`,
        () => 'missing',
      ),
    ),
  );
  return states.join();
}
