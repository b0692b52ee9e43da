// The data that the server sends, and the words for its numbers.

/**
 * @typedef {Object} Member A member, as in `pgfo status --json`.
 * @property {string} name
 * @property {string} role
 * @property {string} state
 * @property {?number} timeline
 * @property {?string} receive_lsn
 * @property {?string} replay_lsn
 * @property {?number} lag_bytes
 * @property {?number} ahead_bytes
 * @property {?number} lease_left_ms
 * @property {?boolean} able
 * @property {?boolean} electable
 * @property {?string} unelectable_because
 * @property {boolean} votes
 * @property {?{step: string, percent: ?number}} rejoin
 */

/**
 * @typedef {Object} Status The output of `pgfo status --json`.
 * @property {string} cluster
 * @property {string} member
 * @property {string} health
 * @property {number} term
 * @property {?string} primary
 * @property {?string} announced
 * @property {?string} paused
 * @property {boolean} out_of_touch
 * @property {number} voters
 * @property {number} quorum
 * @property {string} mode
 * @property {string} fencing
 * @property {Fault[]} faults
 * @property {string[]} hints
 * @property {?{to: ?string, given_up: ?string}} switchover
 * @property {Member[]} members
 * @property {{name: string, passive: boolean, members: string[], can_be_lost: boolean, cost: string}[]} [sites]
 * @property {Replication} replication
 */

/**
 * @typedef {Object} Replication The state of quorum commit.
 * @property {string} mode
 * @property {number} standbys
 * @property {?number} copies
 * @property {boolean} commits_wait
 * @property {number} waiting_sessions
 * @property {string[]} confirming
 * @property {string[]} needed
 * @property {Array<{member: string, bytes: number}>} wal_stores
 */

/**
 * @typedef {{kind: string, what: string, runbook: string, level: (string|undefined)}} Fault
 */

/**
 * @typedef {Object} Assessment The judgement of `pgfo check`.
 * @property {string} level
 * @property {{successor: ?string, loss_bytes: ?number, lossless: boolean, keeps_confirmed: boolean,
 *   blocker: ?{kind: string, what: string}}} failover
 * @property {Fault[]} problems
 * @property {Array<{kind: string, what: string, overdue: boolean}>} planned
 * @property {Fault[]} expected
 */

/**
 * @typedef {Object} State The event `state`. It has either `status` or `error`, except between the acts of the demo.
 * @property {string} [version] The release of the server.
 * @property {string} [member] The member that serves the page.
 * @property {Status} [status]
 * @property {Assessment} [assessment]
 * @property {Object<string, string>} [upstreams] The server that each standby streams from.
 * @property {?{address: string, holder: ?string}} [vip] The virtual address, if the cluster has one.
 * @property {number} [lease_ms] The duration of a full lease.
 * @property {string} [error] Why the daemon did not answer.
 * @property {{title: string, caption: string, reports: Array<{title: string}>}} [demo]
 */

/**
 * @param {?number} value A value that may be unknown.
 * @returns {boolean} Whether it is known.
 */
export function known(value) {
  return value !== null && value !== undefined;
}

/**
 * @param {number} count An amount of WAL.
 * @returns {string} The amount, in the units of `pgfo status`.
 */
export function bytes(count) {
  if (count < 1e4) return `${count} B`;
  return count < 1e7 ? `${Math.floor(count / 1024)} kB` : `${Math.floor(count / 1024 / 1024)} MB`;
}

/**
 * @param {number} ms A duration in milliseconds.
 * @returns {string} The duration in a suitable unit.
 */
export function duration(ms) {
  if (ms < 1000) return `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;
  if (ms < 120e3) return `${(ms / 1000).toFixed(1)} s`;
  return ms < 7200e3 ? `${Math.floor(ms / 60e3)} min` : `${Math.floor(ms / 3600e3)} h`;
}

/**
 * @param {number} ms A time in milliseconds since 1970.
 * @returns {string} The time in UTC, like the times in the logs.
 */
export function moment(ms) {
  return `${new Date(ms).toISOString().slice(0, 19).replace('T', ' ')} UTC`;
}

/**
 * @param {number} count A number.
 * @param {string} noun A noun with a regular plural.
 * @returns {string} Both together.
 */
export function counted(count, noun) {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}
