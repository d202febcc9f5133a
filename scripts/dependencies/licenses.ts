/** Checks that every package has a license that Quorate may use. Any license not listed here is rejected. */
import type { LockedPackage } from './locked-packages.js';

/** These require only a notice, which the `LICENSES` file next to each bundle provides. */
const SHIPPED = ['0BSD', 'Apache-2.0', 'BlueOak-1.0.0', 'BSD-2-Clause', 'BSD-3-Clause', 'ISC', 'MIT'];
/** CC-BY-4.0 is the license of the browser data that Istanbul installs with Babel. */
const FOR_DEVELOPMENT = [...SHIPPED, 'CC-BY-4.0', 'MPL-2.0'];

export function licenseProblems(packages: readonly LockedPackage[]): string[] {
  return packages
    .filter(({ isShipped, license = '' }) => !(isShipped ? SHIPPED : FOR_DEVELOPMENT).includes(license))
    .map(
      ({ name, version, license }) =>
        `${name} ${version} has ${license === undefined ? 'no license' : `the license ${license}`}: ` +
        'use another package, or read its terms and allow the license in scripts/dependencies/licenses.ts',
    );
}
