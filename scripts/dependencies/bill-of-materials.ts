/**
 * Lists the software in a release, in CycloneDX 1.5 format. Unlike the output of `npm sbom`, the list has no date, so
 * it is reproducible.
 */
import { packagesOf, type LockedPackage, type LockFile } from './locked-packages.js';

export function billOfMaterials(lock: LockFile) {
  const shipped = packagesOf(lock)
    .filter(({ isShipped }) => isShipped)
    .map(componentOf);
  // One version of a package may be installed in several directories.
  const distinct = new Map(shipped.map((component) => [component.purl, component]));
  const own = componentOf({ ...lock.packages[''], name: lock.name, version: lock.version });
  return {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { component: { ...own, type: 'application' } },
    components: [...distinct.values()],
  };
}

function componentOf({
  name,
  version,
  license,
  integrity = '',
}: Omit<LockedPackage, 'directory' | 'isShipped'>) {
  const digest = /sha512-(\S+)/.exec(integrity)?.[1];
  return {
    type: 'library',
    name,
    version,
    purl: `pkg:npm/${name.replace('@', '%40')}@${version}`,
    licenses: license === undefined ? [] : [{ license: { id: license } }],
    hashes:
      digest === undefined
        ? []
        : [{ alg: 'SHA-512', content: Buffer.from(digest, 'base64').toString('hex') }],
  };
}
