/** `npm run build -- sbom`: writes the bill of materials, which the package and the image contain. */
import { mkdirSync, writeFileSync } from 'node:fs';

import { billOfMaterials } from './bill-of-materials.js';
import { readLockFile } from './locked-packages.js';

const FILE = 'dist/sbom.cdx.json';

const bill = billOfMaterials(readLockFile());
mkdirSync('dist', { recursive: true });
writeFileSync(FILE, `${JSON.stringify(bill, null, 2)}\n`);
console.log(`sbom: ${FILE} lists ${bill.components.length} components`);
