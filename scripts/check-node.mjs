/** Exits with a clear message on an unsupported version of Node.js. Import it first, and use no newer features here. */
import { readFileSync } from 'node:fs';

const { engines } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
const required = Number(engines.node.replace('>=', ''));

if (parseInt(process.versions.node, 10) < required) {
  console.error(`Quorate needs Node.js ${required} or later, but this is Node.js ${process.versions.node}.`);
  process.exit(1);
}
