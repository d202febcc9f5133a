/** A separate `adapters` entry point for what a server does before the rest of its code is loaded. */
export { lowerHelperPriority, lowerPriorityWhileStarting } from '../process/priority.js';
