// What all views use.
// Elements are built, never parsed: text of users stays text.
export const $ = id => document.getElementById(id);
const build = ns => (tag, ...kids) => {
  const props = kids[0]?.constructor === Object ? kids.shift() : {}, [name, ...classes] = tag.split('.');
  const el = ns ? document.createElementNS(ns, name) : document.createElement(name);
  if (classes.length) el.setAttribute('class', classes.join(' '));
  for (const [key, value] of Object.entries(props)) {
    if (typeof value === 'function') (el.on ||= {})['on' + key] = value;
    else if (key === 'current') value && el.setAttribute('aria-current', 'page');
    else if (value !== false && value != null) el.setAttribute(key === 'label' ? 'aria-label' : key, value === true ? '' : value);
  }
  el.append(...kids.flat(9).map(kid => kid === 0 ? 0 : kid || ''));
  return Object.assign(el, el.on);
};
export const h = build(), s = build('http://www.w3.org/2000/svg');
export const q = (...kids) => h('span.quiet', ...kids), p = (...kids) => h('p.quiet', ...kids);
export const a = (href, ...kids) => h('a', { href }, ...kids);

// Only what differs is replaced: focus, scrolling and typed text stay.
export const put = (id, ...kids) => fill($(id), h('div', kids));
function fill(old, next) {
  const was = [...old.childNodes], now = [...next.childNodes];
  now.forEach((kid, n) => was[n] ? morph(was[n], kid) : old.append(kid));
  was.slice(now.length).forEach(kid => kid.remove());
}
function morph(old, next) {
  if (old.nodeName !== next.nodeName || old.id !== next.id) return old.replaceWith(next);
  if (!old.tagName) return old.data === next.data || (old.data = next.data);
  if (old.getAttribute('data-still') === location.href && held(old, next)) return;
  for (const name of old.getAttributeNames()) next.hasAttribute(name) || old.removeAttribute(name);
  for (const { name, value } of next.attributes) old.getAttribute(name) === value || old.setAttribute(name, value);
  if (old.id === 'q' && old.value !== next.value) old.value = next.value;
  fill(Object.assign(old, next.on), next);
}
// Under the pointer or the focus, rows change in place, and new ones wait.
export const still = () => ({ 'data-still': location.href }), rowsOf = el => [...el.querySelectorAll('[data-row]')];
function held(old, next) {
  const was = rowsOf(old), now = rowsOf(next), by = group(now, String), whole = el => el.closest('tr, li') || el;
  if (`${was}` === `${now}` || matchMedia('(pointer: coarse)').matches || !old.matches(':hover, :has(:focus-visible)')) return;
  let fresh = now.length;
  for (const el of was) { const same = by.get(el.href)?.shift(); if (same) { morph(whole(el), whole(same)); fresh--; } else el.className = 'gone'; }
  return old.dataset.news = fresh ? fresh + ' new' : 'new order';
}
// A table of cells. A column whose name begins with a star is wide.
export const table = (names, rows) => h('table.list', still(), names.join('') && h('thead', h('tr', names.map(name => h('th', name.replace('*', ''))))),
  h('tbody', rows.map(cells => h('tr', cells.map((cell, n) => h(names[n]?.[0] === '*' ? 'td.why' : 'td', cell))))));

export const group = (list, by) => Map.groupBy(list, by), enc = encodeURIComponent;
// Addresses begin with where this file is. A browser would resolve the dots of a key.
export const base = new URL('.', import.meta.url).pathname;
export const link = (...path) => base + path.map(enc).join('/');
// A link to a thing by its name, and one that is a row of a list.
export const ref = (kind, name, props) => h('a', { href: link(kind, name), ...props }, name), row = (kind, name) => ref(kind, name, { 'data-row': true });
export const keyLink = key => /(^|\/)\.\.?(\/|$)/.test(key) ? link('keys', key) : link('keys', key).replace(/%2F/g, '/');
export const here = () => ({ path: location.pathname.slice(base.length), query: new URLSearchParams(location.search) });
export const where = (key, value) => { const { query } = here(); value === '' ? query.delete(key) : query.set(key, value); return location.pathname + (query.size ? '?' + query : ''); };
export const go = (href, replace) => {
  const from = location.pathname; history[replace ? 'replaceState' : 'pushState'](null, '', href); dispatchEvent(new Event('draw'));
  if (from !== location.pathname) { $('main').focus(); scrollTo(0, 0); }
};
export const choices = (key, list, now) => list.map(([value, word]) => h('a', { href: where(key, value), current: value === now }, word));
export const field = (label, props) => h('input', { placeholder: label, label, autocomplete: 'off', spellcheck: 'false', ...props });
export const search = label => field(label, { id: 'q', type: 'search', value: here().query.get('q') || '', input: e => go(where('q', e.target.value), true) });

// What the agent has told: rows by their keys, or in their order.
export const live = { at: Date.now(), phase: 'begin', writes: 0, skew: 0, instances: new Map(), nodes: new Map(), troubles: [], changes: [], state: {} };
export const agent = { ...document.documentElement.dataset };
export const instances = () => [...live.instances.values()];
export const rowKey = i => `${i.Node.replace(/%/g, '%25').replace(/\//g, '%2F')}/${i.ID}`;
// Without a leader, or without an answer, nothing can be written.
export const blocked = () => live.phase !== 'live' || !!live.state.LeaderlessSince || Date.now() - live.at > 5000;

// Requests, with the token of this tab.
export const token = sessionStorage.lictorToken;
export const request = (url, options) => fetch(url, { ...options, headers: { ...token && { 'X-Consul-Token': token }, ...options.headers } });
// Flags have more bits than a number has here, so they are kept as text.
export const send = (method, url, body) => request(url, { method, body: body?.buffer ?? JSON.stringify(body)?.replace(/("Flags":)"(\d+)"/g, '$1$2') }).then(async reply => {
  const text = await reply.text(), { ok, status, headers } = reply;
  return { ok, status, headers, value: /^[[{]/.test(text) ? JSON.parse(text.replace(/("Flags": ?)(\d+)/g, '$1"$2"')) : text };
}).catch(() => ({ value: 'No answer: the outcome is unknown.' }));
// The last answer of any server; null for a refusal. It is asked for again after 10 s, and after a change with this name or kind; or after another answer.
const answers = new Map();
export const need = (url, about = '', after) => {
  const known = answers.get(url) || {}, version = after || [Math.floor(performance.now() / 10000), live.writes, live.changes.find(c => [c.Kind, c.Node, c.Service].includes(about))?.Index].join();
  if (known.version !== version && !known.busy && known.status !== 403) {
    if (answers.size > 40) answers.clear();
    answers.set(url, known); known.busy = true;
    send('GET', url + (url.includes('?') ? '&stale' : '?stale')).then(reply => { Object.assign(known, reply.status < 500 && reply, { version, busy: false }); draw(); });
  }
  return known.ok ? known.value : known.status && null;
};
let drawing = 0;
export const draw = () => { drawing ||= requestAnimationFrame(() => { drawing = 0; dispatchEvent(new Event('draw')); }); };

export const WORD = { critical: 'fails', warning: 'warns', out: 'is out of service', passing: 'is well' };
export const ORDER = { critical: 0, warning: 1, out: 2, passing: 3 };
export const worst = list => list.reduce((a, b) => ORDER[b.Status] < ORDER[a] ? b.Status : a, 'passing');
export const byState = (a, b) => ORDER[a.Status] - ORDER[b.Status];
export const count = (n, one, many = one + 's') => `${n} ${n === 1 ? one : many}`;
export const more = (list, most, what = '') => list.length > most && p(`and ${list.length - most} more ${what}`);
export const last = text => (text || '').trimEnd().split('\n').pop().slice(0, 200);
export const at = i => i.Port ? `${i.Address.includes(':') ? `[${i.Address}]` : i.Address}:${i.Port}` : i.Address;

export const seconds = time => Math.max(0, (Date.now() + live.skew - Date.parse(time)) / 1000);
const said = time => { const age = seconds(time), [n, unit] = age < 100 ? [age, 's'] : age < 5400 ? [age / 60, 'min'] : age < 172800 ? [age / 3600, 'h'] : [age / 86400, 'd']; return `${Math.round(n)} ${unit}`; };
const fresh = time => seconds(time) < 3 && 'new';
export const ago = time => time ? h('time', { class: fresh(time), title: new Date(time) }, said(time)) : '';

export const mark = (status, label = WORD[status] || status) => s('svg.mark.' + status, { viewBox: '0 0 16 16', role: 'img', label }, status === 'critical' && s('rect', { width: 16, height: 16, rx: 3 }),
  s('path', { d: { critical: 'M5 5l6 6M11 5l-6 6', warning: 'M8 2L15 14H1ZM8 7v2.6M8 11.9v0', out: 'M3 8h10', change: 'M8 8v0' }[status] || 'M3.5 8.5l3 3 6-7' }));
export const cell = i => { const text = `${i.Service} on ${i.Node} ${WORD[i.Status]}`; return h('a.cell.' + i.Status, { href: link('services', i.Service), title: text, label: text },
  i.Status !== 'passing' && s('svg', { viewBox: '0 0 10 10', 'aria-hidden': true }, s('path', { d: { critical: 'M1 1l8 8M9 1l-8 8', out: 'M1 5h8' }[i.Status] || 'M5 0v6M5 8.5v1.5' }))); };
export const boxes = (on, most) => h('span.boxes', on.toSorted(byState).slice(0, most).map(cell), on.length > most && q('+', on.length - most));

// The last hour of a check: low and thin is well, half is a warning, full is a failure.
export const strip = i => {
  const x = time => 120 - Math.min(120, seconds(time) / 30), past = i.History || (i.Since ? [{ Time: i.Since, Status: i.Status }] : []);
  return s('svg', { class: fresh(i.Since), width: 120, height: 12, role: 'img', label: `last hour: ${past.length > 1 ? count(past.length - 1, 'change') : WORD[i.Status]}` }, s('path', { d: 'M0 11.5h120', stroke: 'var(--line)' }),
    past.map(({ Time, Status }, n) => {
      const from = x(Time), to = past[n + 1] ? x(past[n + 1].Time) : 120, tall = { critical: 12, warning: 6 }[Status] || 2, wide = Math.max(to - from, to && 3);
      return wide && s('rect.' + Status, { x: to - wide, y: 12 - tall, width: wide, height: tall });
    }));
};

// What was done, and how to take it back.
export const say = (text, undo) => {
  put('said', text, undo && h('button', { click: () => { put('said'); undo(); } }, 'Undo'));
  clearTimeout(say.timer); say.timer = setTimeout(put, undo ? 12000 : 4000, 'said');
};
export const done = ({ ok, value }, text, undo) => { live.writes++; draw(); ok ? say(text, undo) : say(value.Errors?.[0].What || value); };
export const toClipboard = async text => {
  try { await navigator.clipboard.writeText(text); } catch { // plain HTTP away from localhost has no clipboard
    const area = h('textarea', text); document.body.append(area); area.select(); document.execCommand('copy'); area.remove();
  }
  say('Copied ' + last(text));
};
export const copy = text => h('button.copy', { title: 'Copy', label: 'Copy ' + text, click: () => toClipboard(text) }, text);
// What cannot be taken back asks twice, on the same button.
let asked;
export const twice = (text, sure, act) => {
  const what = location + text, again = asked?.what === what && Date.now() < asked.until;
  return h('button', { disabled: blocked(), click: () => { asked = !again && { what, until: Date.now() + 8000 }; again && act(); draw(); } }, again ? sure : text);
};

export const bones = () => [1, 2, 3].map(() => h('div.bone'));
export const absent = (kind, name) => [h('h1', `No ${kind} ${name}`), p('It may be gone. ', a(`${link('changes')}?since=24h&about=${enc(name)}`, 'See what has changed'))];

const TURN = { created: 'is new', changed: 'has changed', deleted: 'is gone', leads: 'leads', follows: 'follows again', trails: 'trails the leader', silent: 'is not heard', passing: 'is well again' };
export const stateOf = c => WORD[c.To] ? c.To : { trails: 'warning', silent: 'critical' }[c.To] || 'change';
const subject = c => {
  const node = ref('nodes', c.Node || '');
  return c.Kind === 'key' ? a(keyLink(c.Key), c.Key) : c.Service ? [ref('services', c.Service), ' on ', node] : c.Kind === 'check' ? [c.Name, ' of ', node] : node;
};
export const changes = (list, most = 200) => !list ? bones() : !list.length ? p('Nothing.') : [h('ol.changes', list.slice(0, most).map(c => h('li', ago(c.Time), mark(stateOf(c), c.Kind),
  h('span', subject(c), ' ', c.Kind === 'key' && c.To !== 'deleted' ? 'was written' : TURN[c.To] || WORD[c.To], c.Output && c.To !== 'passing' && q(', ', last(c.Output)))))), more(list, most)];

// One cause, with all that suffers from it.
export const trouble = t => {
  const name = t.Service || t.Node, one = t.Instances[0] && live.instances.get(rowKey(t.Instances[0])), asked = [...t.AskedBy, ...t.AskedFrom];
  return h('li.trouble', mark(t.Status),
    h('div.top', h('h2', row(t.Kind === 'service' ? 'services' : 'nodes', name)), q(t.Of ? `${t.Instances.length} of ${count(t.Of, 'instance')}` : t.Kind, t.Check && `, check “${t.Check}”`),
      h('span.age.quiet', t.Since && 'for ', ago(t.Since), strip(one?.Status === t.Status ? one : t))),
    h('pre', t.Output || 'It says nothing.'),
    h('div.at', t.Touches.length ? h('span', q('touches '), t.Touches.map((x, n) => [n ? ', ' : '', ref('services', x)])) : '',
      t.Instances.slice(0, 12).map(i => h('span', ref('nodes', i.Node), ' ', copy(at(i)))), more(t.Instances, 12), asked.length ? q('asked for by ', asked.join(', ')) : ''));
};
