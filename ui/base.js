// What all views use.
// Elements are built, never parsed: text of users stays text.
export const $ = id => document.getElementById(id);
const build = ns => (tag, ...kids) => {
  const props = kids[0]?.constructor === Object ? kids.shift() : {}, [name, ...classes] = tag.split('.');
  const el = ns ? document.createElementNS(ns, name) : document.createElement(name);
  if (classes.length) el.setAttribute('class', classes.join(' '));
  for (const [key, value] of Object.entries(props)) {
    if (typeof value === 'function') el.addEventListener(key, value);
    else if (key === 'current') value && el.setAttribute('aria-current', 'page');
    else if (value !== false && value != null) el.setAttribute(key === 'label' ? 'aria-label' : key, value === true ? '' : value);
  }
  el.append(...kids.flat(9).filter(kid => kid != null && kid !== false && kid !== ''));
  return el;
};
export const h = build(), s = build('http://www.w3.org/2000/svg');
export const q = (...kids) => h('span.quiet', ...kids), p = (...kids) => h('p.quiet', ...kids);
export const a = (href, ...kids) => h('a', { href }, ...kids);
// A table of cells. A column whose name begins with a star is wide.
export const table = (names, rows) => h('table.list', { 'data-still': true }, names.join('') && h('thead', h('tr', names.map(name => h('th', { scope: 'col' }, name.replace('*', ''))))),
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
  const from = location.pathname; history[replace ? 'replaceState' : 'pushState'](null, '', href); dispatchEvent(new Event('moved'));
  if (from !== location.pathname) { $('main').focus(); scrollTo(0, 0); }
};
export const choices = (key, list, now) => list.map(([value, word]) => h('a', { href: where(key, value), current: value === now }, word));
export const field = (label, props) => h('input', { placeholder: label, label, autocomplete: 'off', spellcheck: 'false', ...props });
const seek = e => e.isComposing || go(where('q', e.target.value), true);
export const search = label => field(label, { id: 'q', type: 'search', value: here().query.get('q') || '', input: seek, compositionend: seek });

// What the agent has told: rows by their keys, or in their order.
export const live = { at: Date.now(), phase: 'begin', version: 0, skew: 0, instances: new Map(), nodes: new Map(), troubles: [], changes: [], state: {} };
export const agent = { dc: '', domain: 'consul' };
export const instances = () => [...live.instances.values()];
export const rowKey = i => `${i.Node.replace(/%/g, '%25').replace(/\//g, '%2F')}/${i.ID}`;
// Without a leader, or without an answer, nothing can be written.
export const blocked = () => live.phase !== 'live' || !!live.state.LeaderlessSince;

// Requests, with the token of this tab.
export const request = (url, options = {}) => {
  const token = sessionStorage.getItem('lictor-token');
  return fetch(url, { ...options, headers: { ...token && { 'X-Consul-Token': token }, ...options.headers } });
};
export const send = async (method, url, body) => {
  const reply = await request(url, { method, body: typeof body === 'object' ? JSON.stringify(body) : body }), text = await reply.text();
  let value = text; try { value = JSON.parse(text); } catch { /* errors are texts */ }
  return { ok: reply.ok, value, filtered: reply.headers.has('x-consul-results-filtered-by-acls') };
};
// The answer to a question that a view has, by whichever server: the last one while a newer one is on its way, nothing at first.
const answers = new Map();
export const need = (url, version = live.version) => {
  const known = answers.get(url) || {};
  if (known.version !== version && !known.busy) {
    if (answers.size > 40) answers.clear();
    answers.set(url, known); known.busy = true;
    send('GET', url + (url.includes('?') ? '&stale' : '?stale')).then(reply => { known.reply = reply; known.version = version; draw(); }, () => {}).finally(() => { known.busy = false; });
  }
  return known.reply?.ok ? known.reply.value : known.reply && null;
};
let drawing = 0;
export const draw = () => { drawing ||= requestAnimationFrame(() => { drawing = 0; dispatchEvent(new Event('draw')); }); };

export const WORD = { critical: 'fails', warning: 'warns', passing: 'is well' };
export const ORDER = { critical: 0, warning: 1, passing: 2 };
export const worst = list => list.reduce((a, b) => ORDER[b.Status] < ORDER[a] ? b.Status : a, 'passing');
export const byState = (a, b) => ORDER[a.Status] - ORDER[b.Status];
export const count = (n, one, many = one + 's') => `${n} ${n === 1 ? one : many}`;
export const more = (list, most, what = '') => list.length > most && p(`and ${list.length - most} more ${what}`);
export const last = text => (text || '').trimEnd().split('\n').pop().slice(0, 200);
export const at = i => i.Port ? `${i.Address.includes(':') ? `[${i.Address}]` : i.Address}:${i.Port}` : i.Address;

export const seconds = time => Math.max(0, (Date.now() + live.skew - Date.parse(time)) / 1000);
const said = time => { const age = seconds(time), [n, unit] = age < 100 ? [age, 's'] : age < 5400 ? [age / 60, 'min'] : age < 172800 ? [age / 3600, 'h'] : [age / 86400, 'd']; return `${Math.round(n)} ${unit}`; };
export const ago = time => time ? h('time', { datetime: time, title: new Date(time).toLocaleString() }, said(time)) : '';
export const tick = () => document.querySelectorAll('time').forEach(el => { const text = said(el.dateTime); if (el.textContent !== text) el.textContent = text; });

export const mark = (status, label = WORD[status] || status) => s('svg.mark.' + status, { viewBox: '0 0 16 16', role: 'img', label: label }, status === 'critical' && s('rect', { width: 16, height: 16, rx: 3 }),
  s('path', { d: { critical: 'M5 5l6 6M11 5l-6 6', warning: 'M8 2L15 14H1ZM8 7v2.6M8 11.9v0', change: 'M8 8v0' }[status] || 'M3.5 8.5l3 3 6-7' }));
export const cell = i => { const text = `${i.Service} on ${i.Node} ${WORD[i.Status]}`; return h('a.cell.' + i.Status, { href: link('services', i.Service), title: text, label: text },
  i.Status !== 'passing' && s('svg', { viewBox: '0 0 10 10', 'aria-hidden': true }, s('path', { d: i.Status === 'critical' ? 'M1 1l8 8M9 1l-8 8' : 'M5 0v6M5 8.5v1.5' }))); };
export const boxes = (on, most) => h('span.boxes', on.toSorted(byState).slice(0, most).map(cell), on.length > most && q('+', on.length - most));

// The last hour of a check: low and thin is well, half is a warning, full is a failure.
export const strip = i => {
  const x = time => 120 - Math.min(120, seconds(time) / 30), past = i.History || (i.Since ? [{ Time: i.Since, Status: i.Status }] : []);
  return s('svg', { viewBox: '0 0 120 12', width: 120, height: 12, role: 'img', label: `last hour: ${past.length > 1 ? count(past.length - 1, 'change') : WORD[i.Status]}` }, s('path', { d: 'M0 11.5h120', stroke: 'var(--line)' }),
    past.map(({ Time, Status }, n) => {
      const from = x(Time), to = past[n + 1] ? x(past[n + 1].Time) : 120, tall = { critical: 12, warning: 6 }[Status] || 2, wide = Math.max(to - from, tall > 2 && to ? 3 : 0);
      return wide && s('rect.' + Status, { x: to - wide, y: 12 - tall, width: wide, height: tall });
    }));
};

// What was done, and how to take it back.
export const say = (text, act, label = 'Undo') => {
  $('said').replaceChildren(text, act ? h('button', { click: () => { $('said').replaceChildren(); act(); } }, label) : '');
  clearTimeout(say.timer); say.timer = setTimeout(() => $('said').replaceChildren(), act ? 12000 : 4000);
};
export const done = (reply, text, undo) => reply.ok ? say(text, undo) : say('Not done: ' + last(String(reply.value)));
export const toClipboard = async text => {
  try { await navigator.clipboard.writeText(text); } catch { // plain HTTP away from localhost has no clipboard
    const area = h('textarea', text); ($('find').open ? $('find') : document.body).append(area); area.select(); document.execCommand('copy'); area.remove();
  }
  say('Copied ' + last(text));
};
export const copy = text => h('button.copy', { title: 'Copy', label: 'Copy ' + text, click: () => toClipboard(text) }, text);
// What cannot be taken back asks twice, on the same button.
export const twice = (text, sure, act) => h('button', { disabled: blocked(), click: e => {
  const b = e.currentTarget; if (b.dataset.sure) return act();
  b.dataset.sure = 1; b.textContent = sure; setTimeout(() => { delete b.dataset.sure; b.textContent = text; }, 4000);
} }, text);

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
  return h('li.trouble' + (seconds(t.Since) < 4 ? '.new' : ''), mark(t.Status),
    h('div.top', h('h2', row(t.Kind === 'service' ? 'services' : 'nodes', name)), q(t.Of ? `${t.Instances.length} of ${count(t.Of, 'instance')}` : t.Kind, t.Check && `, check “${t.Check}”`),
      h('span.age.quiet', t.Since && 'for ', ago(t.Since), strip(one?.Status === t.Status ? one : t))),
    h('pre', t.Output || 'It says nothing.'),
    h('div.at', t.Touches.length ? h('span', q('touches '), t.Touches.map((x, n) => [n ? ', ' : '', ref('services', x)])) : '',
      t.Instances.slice(0, 12).map(i => h('span', ref('nodes', i.Node), ' ', copy(at(i)))), more(t.Instances, 12), asked.length ? q('asked for by ', asked.join(', ')) : ''));
};
