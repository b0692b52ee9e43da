// The verdict at the top of the page, the key figures, and the findings.

import { h, icon, prose } from './dom.js';
import { bytes, counted, known } from './format.js';

/**
 * @typedef {import('./dom.js').Tree} Tree
 * @typedef {import('./format.js').State} State
 * @typedef {{tone: string, title: string, detail: string}} Verdict
 */

/**
 * @param {State} state A current state with a status.
 * @returns {Verdict} The health of the cluster in a word and in a sentence.
 */
export function verdict({ status, assessment }) {
  const primary = status.primary === null ? 'No member is known to accept writes' : `${status.primary} is the primary`;
  const { problems, planned } = assessment;
  if (problems.length === 0 && planned.length > 0 && status.health !== 'healthy') {
    const kinds = planned.map((work) => work.kind.replace('-', ' '));
    if (kinds.includes('pause')) return { tone: 'hint', title: 'Paused', detail: `${primary}, and automatic failover is off.` };
    return { tone: 'hint', title: 'Planned work', detail: `${primary}. In progress: ${kinds.join(', ')}.` };
  }
  if (status.out_of_touch) {
    return {
      tone: 'bad',
      title: status.primary === null ? 'No primary reachable' : 'No quorum',
      detail: `${status.member} cannot reach a quorum. Either the cluster is down, or this member is cut off: check the other members.`,
    };
  }
  if (status.primary === null) {
    const before = status.announced === null ? 'No member has been elected yet' : `The last primary was ${status.announced}`;
    return { tone: 'bad', title: 'No primary', detail: `${primary}. ${before}.` };
  }
  if (status.health === 'healthy' && problems.length === 0) {
    const streaming = status.members.filter((member) => member.state === 'streaming').length;
    const standbys = streaming === 0 ? 'it has no standby' : `${counted(streaming, 'standby')} ${streaming === 1 ? 'is' : 'are'} streaming`;
    return { tone: 'good', title: 'Healthy', detail: `${primary}, and ${standbys}.` };
  }
  // A standby that has missed one probe is a fault of the status, and no problem yet.
  if (problems.length === 0 && assessment.level === 'ok') {
    return { tone: 'hint', title: 'Checking', detail: `${primary}, and a standby has missed a probe.` };
  }
  const count = Math.max(1, problems.length);
  const isOnlyBlocked = status.health === 'healthy' && problems.some((problem) => problem.kind === 'failover-impossible');
  return {
    tone: assessment.level === 'critical' ? 'bad' : 'warn',
    title: isOnlyBlocked ? 'No automatic failover' : 'Degraded',
    detail: `${primary}, but ${counted(count, 'problem')} ${count === 1 ? 'needs' : 'need'} attention.`,
  };
}

/**
 * @param {Verdict} shown The verdict.
 * @param {string} note A further line, which changes too often to be announced.
 * @returns {Tree} The banner.
 */
export function banner(shown, note) {
  return h('section', { key: 'verdict', class: `verdict ${shown.tone}`, 'aria-label': 'State of the cluster' },
    icon(shown.tone),
    h('div', {}, h('h2', {}, shown.title), h('p', {}, prose(shown.detail)), note && h('p', { class: 'note' }, note)));
}

/**
 * @param {string} name The name of a figure.
 * @param {string} value Its value.
 * @param {string} detail A remark.
 * @param {{tone: (?string|undefined), meter: (Tree|undefined)}} [extras] The tone of a value that needs attention, and a meter.
 * @returns {Tree} A tile.
 */
function fact(name, value, detail, { tone, meter } = {}) {
  return h('div', { class: tone }, h('dt', {}, name), h('dd', {}, h('strong', {}, value), h('span', {}, detail), meter));
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The tile of the primary's lease.
 */
function lease({ status, lease_ms: full }) {
  const holder = status.members.find((member) => member.name === status.announced);
  if (status.paused !== null) return fact('Lease', 'Paused', 'no lease is needed');
  if (status.fencing.startsWith('off')) return fact('Lease', 'Off', 'fencing is disabled');
  const left = holder && known(holder.lease_left_ms) ? holder.lease_left_ms : 0;
  const meter = h('div', { class: 'meter', 'aria-hidden': 'true', '--share': Math.min(1, left / full).toFixed(2) });
  // Other voters may renew the lease of a primary whose heartbeats do not arrive here.
  if (left === 0 && status.primary !== null) return fact('Lease', 'Not known', `${status.primary} has not reported it`, { tone: 'warn', meter });
  if (left === 0) return fact('Lease', 'None', 'no valid lease is known', { tone: 'bad', meter });
  return fact('Lease', `${(left / 1000).toFixed(1)} s left`, `held by ${holder.name}`, { meter });
}

/** The short form of each reason why no standby would take over. The findings have the long form. */
const BLOCKERS = new Map([
  ['out-of-touch', ['Not known', 'too few members are reachable']],
  ['no-primary', ['Needed', 'no standby has taken over']],
  ['shadow', ['Off', 'pgfo runs in shadow mode']],
  ['paused', ['Paused', 'no standby would take over']],
  ['manual', ['Manual', 'an operator must promote']],
  ['no-quorum', ['Not possible', 'too few voters would remain']],
  ['lag-max', ['Not possible', 'the standbys lag too far']],
  ['no-standby', ['Not possible', 'no standby can take over']],
  ['member-needed', ['Not possible', 'a standby may lack commits']],
]);

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The tile that says whether the cluster could fail over now, to whom, and with what loss.
 */
function readiness({ assessment }) {
  const { successor, loss_bytes: loss, lossless, keeps_confirmed: keepsConfirmed, blocker } = assessment.failover;
  if (!successor) {
    const [value, detail] = BLOCKERS.get(blocker && blocker.kind) || ['Not known', blocker ? blocker.what : ''];
    return fact('Failover', value, detail, { tone: 'warn' });
  }
  if (lossless) return fact('Failover', 'Possible', `to ${successor}, losing no acknowledged commit`);
  if (keepsConfirmed) return fact('Failover', 'Possible', `to ${successor}, losing no confirmed commit`);
  const losing = known(loss) ? `losing ${loss === 0 ? 'no WAL' : bytes(loss)}` : 'with an unknown loss';
  return fact('Failover', 'Possible', `to ${successor}, ${losing}`);
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The tile with the copies of a commit, or nothing with asynchronous replication.
 */
function commits({ status: { replication, primary } }) {
  if (!replication || replication.mode !== 'quorum') return null;
  const { copies, standbys, confirming, needed } = replication;
  if (needed.length > 0) return fact('Commits', 'Member needed', `some may be only on ${needed.join(', ')}`, { tone: 'bad' });
  if (replication.commits_wait) {
    return fact('Commits', 'Waiting', `${counted(replication.waiting_sessions, 'session')}, too few standbys confirm`, { tone: 'bad' });
  }
  if (primary === null || !known(copies)) return fact('Commits', 'None', 'no primary acknowledges them', { tone: 'warn' });
  const value = copies === 1 ? '1 copy' : `${copies} copies`;
  if (copies <= standbys) return fact('Commits', value, `${standbys + 1} are configured`, { tone: 'warn' });
  return fact('Commits', value, `confirmed by ${confirming.join(', ')}`);
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The tile of the virtual address, or nothing if the cluster has none.
 */
function address({ status, vip }) {
  if (!vip) return null;
  if (vip.holder !== null) return fact('Virtual address', vip.address, `held by ${vip.holder}`);
  const detail = status.primary === null ? 'no member is known to hold it' : `${status.primary} is not known to serve it`;
  return fact('Virtual address', vip.address, detail, { tone: 'bad' });
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The key figures.
 */
export function facts(state) {
  const { status } = state;
  const reachable = status.members.filter((member) => member.votes && member.state !== 'not heard').length;
  return h('dl', { key: 'facts', class: 'facts' },
    status.primary === null
      ? fact('Primary', 'None', `the last term is ${status.term}`, { tone: 'bad' })
      : fact('Primary', status.primary, `elected in term ${status.term}`),
    address(state),
    lease(state),
    readiness(state),
    commits(state),
    fact('Voters', `${reachable} of ${status.voters}`, `reachable, ${status.quorum} needed`, { tone: reachable < status.voters ? 'warn' : null }));
}

/**
 * @param {string} heading A heading of the runbook.
 * @returns {string} Its anchor.
 */
function anchor(heading) {
  return heading.toLowerCase().replaceAll(' ', '-').replace(/[^\w-]/g, '');
}

/**
 * @param {string} tone The kind of finding.
 * @param {string} key An identity that survives a change of the numbers in the text.
 * @param {string} text The problem, and after a semicolon its details and its remedy.
 * @param {string} [runbook] The section of the runbook.
 * @returns {Tree} One finding.
 */
function finding(tone, key, text, runbook) {
  const at = text.indexOf('; ');
  const isSplit = at > 0 && text.slice(0, at).split('`').length % 2 === 1;
  return h('li', { key, class: tone }, icon(tone), h('div', {},
    h('p', { class: 'what' },
      h('span', { class: 'unseen' }, { bad: 'Critical: ', warn: 'Warning: ', hint: 'Note: ' }[tone]),
      prose(isSplit ? text.slice(0, at) : text)),
    isSplit && h('p', {}, prose(text.slice(at + 2))),
    runbook && h('p', { class: 'note' }, 'Runbook: ', h('a', { href: `runbook#${anchor(runbook)}` }, runbook))));
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The problems with their remedies, the planned work with its effects, and the hints.
 */
export function findings({ status, assessment }) {
  const { to, given_up: why } = status.switchover || {};
  const items = [
    ...assessment.problems.map((fault) => finding(fault.level === 'critical' ? 'bad' : 'warn', fault.kind, fault.what, fault.runbook)),
    ...assessment.planned.filter((work) => !work.overdue).map((work) => finding('hint', work.kind, `planned work: ${work.what}`)),
    ...assessment.expected.map((fault) => finding('hint', fault.kind, fault.what, fault.runbook)),
    ...(to && why ? [finding('hint', 'switchover', `the last switchover to ${to} was aborted; ${why}`)] : []),
    ...status.hints.map((hint) => finding('hint', 'hint', hint)),
  ];
  return h('section', { key: 'findings', 'aria-labelledby': 'findings' },
    h('h2', { id: 'findings' }, 'Findings'),
    items.length === 0 ? h('p', { class: 'card empty' }, 'The checks have found no problem.') : h('ul', { class: 'card findings' }, items));
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The locations with the cost of their loss, or nothing if there is only one.
 */
export function locations({ status }) {
  const items = (status.sites || []).map((site) => finding(site.can_be_lost ? 'hint' : 'warn', site.name,
    `location ${site.name}${site.passive ? ' (passive)' : ''}: ${site.members.join(', ') || 'no members'}; if it is lost, ${site.cost}`));
  return items.length > 0 && h('section', { key: 'locations', 'aria-labelledby': 'locations' },
    h('h2', { id: 'locations' }, 'Locations'), h('ul', { class: 'card findings' }, items));
}
