/** Implements real-time.d.mts. It is JavaScript, because programs that run without a compiler import it too. */
export {
  setTimeout as holdFault,
  setTimeout as letExpire,
  setTimeout as observeQuiet,
  setTimeout as pace,
} from 'node:timers/promises';
