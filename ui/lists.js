// Services, nodes and changes: the lists, and a page for each thing.
import { a, absent, agent, ago, at, boxes, byState, changes, choices, copy, count, enc, group, h, instances, last, link, live, mark, more, need, p, q, ref, row, s, search, seconds, stateOf, strip, table, trouble, where, worst } from './base.js';

const SHOWN = 100; // a list that is longer says so
const none = (what, ...filters) => p(`No ${what} fit “${filters.join(' ').trim()}”. `, a(link(what), 'Show all'));
const maint = flag => h('p.quiet.gap', 'To take it out of service, run on the node: ', copy('lictor maint -enable' + flag));
// An instance, on the page of its service or node.
const FARE = ['Address', 'Last hour', 'Since', '*What its checks say'];
const fare = (i, kind, name) => [[mark(i.Status), ' ', row(kind, name), i.ID !== i.Service && q(' ', i.ID)], copy(at(i)), strip(i), ago(i.Since), i.Check && h('pre', !i.Check.ServiceID && q('the node: '), i.Check.Output)];
const past = name => h('section', h('h2', 'What has changed'), changes(need(`/v1/changes?since=24h&limit=50&about=${enc(name)}`, name)));

function services(query) {
  const text = (query.get('q') || '').toLowerCase(), state = query.get('state') || '', fits = i => [i.Service, i.Node, at(i), ...i.Tags].some(word => word.toLowerCase().includes(text));
  const all = [...group(instances(), i => i.Service)].filter(([, on]) => on.some(fits)).map(([name, on]) => ({ name, on, Status: worst(on) }));
  const shown = all.filter(r => !state || r.Status === state).sort((a, b) => byState(a, b) || a.name.localeCompare(b.name));
  return [h('h1', 'Services'),
    h('div.bar', search('Name, tag, node or address'), choices('state', [['', 'All'], ['critical', 'Fail'], ['warning', 'Warn'], ['passing', 'Well']].map(([key, word]) => [key, `${word} ${all.filter(r => !key || r.Status === key).length}`]), state)),
    shown.length ? table(['Service', 'Instances', '*Why', 'Last hour', 'Tags'], shown.slice(0, SHOWN).map(({ name, on, Status }) => {
      const bad = on.find(i => i.Status === Status && i.Check), tags = [...new Set(on.flatMap(i => i.Tags))].slice(0, 8);
      return [[mark(Status), ' ', row('services', name)], boxes(on, 20), bad && [!bad.Check.ServiceID && q(bad.Node, ': '), last(bad.Check.Output)], strip(bad || on[0]), tags.map(t => h('a.tag', { href: where('q', t) }, t))];
    })) : none('services', text, state), more(shown, SHOWN, 'services')];
}

// Left what asks for a service, right what it asks for.
const who = (name, [left, right]) => {
  const side = list => h('div', list.map(x => h('p', mark(worst(instances().filter(i => i.Service === x.Name))), ' ', ref('services', x.Name))));
  return left?.length || right?.length ? [h('h2', 'Who asks for whom'), h('div.who', left?.length ? [side(left), '→'] : '', h('b', name), right?.length ? ['→', side(right)] : '')] : '';
};

function service(name) {
  const on = instances().filter(i => i.Service === name), bad = on.filter(i => i.Status !== 'passing'), path = enc(name);
  if (!on.length) return absent('service', name);
  const checks = need(`/v1/health/checks/${path}`, name), several = checks?.length > on.length, asks = need(`/v1/internal/ui/service-topology/${path}?kind=`);
  return [h('h1', name), p(bad.length ? `${bad.length} of ${count(on.length, 'instance')} not well` : `${count(on.length, 'instance')}, all well`),
    h('p.names', copy(`${name}.service.${agent.domain}`), copy(`${location.origin}/v1/health/service/${path}?passing`)),
    table(['Instance', ...FARE], on.sort((a, b) => byState(a, b) || a.Node.localeCompare(b.Node)).slice(0, SHOWN).map(i => fare(i, 'nodes', i.Node))), more(on, SHOWN, 'instances'),
    h('div.split.even', h('div', who(name, [asks?.Downstreams, asks?.Upstreams]),
      several && [h('h2.gap', 'All its checks'), table(['', '', '*'], checks.slice(0, SHOWN).map(c => [[mark(c.Status), ' ', c.Name], q(c.Node), last(c.Output)]))], maint(` -service='${on[0].ID.replaceAll("'", "'\\''")}'`)), past(name))];
}

// Round trips, as the agents estimate them, in milliseconds.
const trip = (a, b) => { const flat = Math.hypot(...a.Vec.map((x, n) => x - b.Vec[n])) + a.Height + b.Height, whole = flat + a.Adjustment + b.Adjustment; return 1000 * (whole > 0 ? whole : flat); };
const own = name => live.troubles.find(t => t.Kind === 'node' && t.Node === name)?.Status || 'passing';
// Where points lie along the axis of their widest spread, which is then taken out of them.
const dot = (a, b) => a.reduce((sum, x, n) => sum + x * b[n], 0);
function spread(points) {
  let axis, along = points.map((_, n) => n);
  for (let n = 0; n < 12; n++) {
    axis = points[0].map((_, d) => dot(along, points.map(p => p[d]))).map((x, _, all) => x / Math.hypot(...all) || 0);
    along = points.map(p => dot(p, axis));
  }
  points.forEach((p, n) => axis.forEach((x, d) => p[d] -= x * along[n]));
  return along;
}
// The ring is the true distance; the angle only says who is near whom.
function map(from, places) {
  const centre = places.get(from), away = [...places.values()].map(place => place.Vec.map((x, d) => x - centre.Vec[d])), xs = spread(away), ys = spread(away);
  let dots = [...places].map(([name, place], n) => ({ names: [name], far: name === from ? 0 : trip(centre, place), angle: Math.atan2(ys[n], xs[n]) || n * 2.4 }));
  if (dots.length > 60) dots = [...group(dots, d => `${Math.round(d.far / 0.3)} ${Math.round(d.angle * 4)}`).values()].map(near => ({ ...near[0], names: near.flatMap(d => d.names) }));
  const most = Math.max(...dots.map(d => d.far), 0.1), scale = ms => 250 * Math.log1p(ms / 0.25) / Math.log1p(most / 0.25);
  return s('svg.map', { viewBox: '-300 -285 600 570', role: 'group', label: 'Nodes by their distance from ' + from },
    [0.5, 2, 10, 50, 200].filter(ms => ms < most * 1.2).map(ms => [s('circle.ring', { r: scale(ms) }), s('text.scale', { x: 4, y: 4 - scale(ms) - 7 }, ms + ' ms')]),
    dots.map(({ names: [name, ...others], far, angle }) => {
      const x = scale(far) * Math.cos(angle), y = scale(far) * Math.sin(angle);
      return s('a', { href: `${link('nodes')}?from=${enc(name)}`, label: `${name}, ${far.toFixed(1)} ms` }, s('circle.' + own(name), { cx: x, cy: y, r: name === from ? 8 : 6 }),
        s('text', { x, y: y + 24, 'text-anchor': 'middle' }, name, others.length ? ' +' + others.length : ''));
    }));
}

function nodes(query) {
  const places = new Map((need('/v1/coordinate/nodes') || []).map(x => [x.Node, x.Coord])), text = (query.get('q') || '').toLowerCase();
  const from = [query.get('from'), live.state.Leader, ...places.keys()].find(name => places.has(name)), on = group(instances(), i => i.Node), drawn = places.size > 2;
  const far = name => name === from ? 'here' : places.has(name) && trip(places.get(from), places.get(name)).toFixed(1) + ' ms';
  const all = [...live.nodes.values()].filter(n => `${n.Node} ${n.Address}`.toLowerCase().includes(text)).map(n => ({ ...n, Status: own(n.Node) })).sort((a, b) => byState(a, b) || a.Node.localeCompare(b.Node));
  const list = h('div', table(['Node', 'Address', 'Services', 'Distance'], all.slice(0, SHOWN).map(n => [[mark(n.Status), ' ', row('nodes', n.Node)], copy(n.Address), boxes(on.get(n.Node) || [], 12), q(far(n.Node))])), more(all, SHOWN, 'nodes'));
  return [h('h1', 'Nodes'), drawn && p(`How far they are from ${from}, there and back. Choose another one to stand there.`), h('div.bar', search('Name or address')), !all.length ? none('nodes', text) : drawn ? h('div.split.even', list, map(from, places)) : list];
}

function node(name) {
  const found = live.nodes.get(name), path = enc(name), wrong = live.troubles.filter(t => t.Node === name);
  if (!found) return absent('node', name);
  const checks = need(`/v1/health/node/${path}`, name)?.filter(c => !c.ServiceID), sessions = need(`/v1/session/node/${path}`), gossip = checks?.some(c => c.CheckID === 'serfHealth');
  return [h('h1', name), h('p.names', copy(found.Address), copy(`${name}.node.${agent.domain}`), checks && !gossip && q('no agent runs there')), wrong.length ? h('ol.troubles.gap', wrong.map(trouble)) : '',
    table(['Service', ...FARE], instances().filter(i => i.Node === name).sort(byState).slice(0, SHOWN).map(i => fare(i, 'services', i.Service))),
    h('div.split.even', h('div', h('h2', 'Its own checks'), checks?.length ? checks.map(c => h('p', mark(c.Status), ' ', c.Name, q(' ', last(c.Output)))) : p('It has none.'),
      sessions?.length ? [h('h2.gap', 'Sessions'), sessions.map(x => h('p', copy(x.ID), q(` ${x.Name} ${x.TTL} ${x.Behavior}`)))] : '',
      h('p.gap', Object.entries(found.Meta || {}).map(([key, value]) => value && h('span.tag', `${key} = ${value}`))), gossip && maint('')), past(name))];
}

// What came together stands together.
const KINDS = [['', 'Everything'], ['check', 'Checks'], ['service', 'Services'], ['node', 'Nodes'], ['key', 'Keys'], ['server', 'Servers']], SPANS = { '10m': 600, '1h': 3600, '24h': 86400 };
const line = (list, span) => {
  const x = age => 1190 - Math.min(1, age / span) * 1100;
  return s('svg.time', { viewBox: '0 0 1210 142', 'aria-hidden': true },
    [0, 1, 2, 3, 4, 5, 6].map(n => n * span / (span > 600 ? 6 : 5)).filter(age => age <= span).map(age => [s('path', { d: `M${x(age)} 4V120` }), s('text', { x: x(age), y: 137, 'text-anchor': 'middle' }, age ? age < 5400 ? `${Math.round(age / 60)} min` : `${age / 3600} h` : 'now')]),
    KINDS.slice(1).map(([kind, word], n) => [s('text', { y: n * 24 + 18 }, word), list.filter(c => c.Kind === kind).slice(0, 400).map(c => s('circle.' + stateOf(c), { cx: x(seconds(c.Time)), cy: n * 24 + 14, r: 5 }))]));
};
function change(_, query) {
  const since = SPANS[query.get('since')] ? query.get('since') : '10m', kind = query.get('kind') || '', about = query.get('about') || '';
  const lists = (kind ? [kind] : KINDS.slice(1).map(k => k[0])).map(k => need(`/v1/changes?limit=400&since=${since}&kind=${k}&about=${enc(about)}`, k)), list = lists.every(Boolean) && lists.flat().sort((a, b) => b.Index - a.Index);
  return [h('h1', 'What has changed'), h('div.bar', choices('since', [['10m', '10 minutes'], ['1h', '1 hour'], ['24h', '1 day']], since)), h('div.bar', choices('kind', KINDS, kind),
    about && h('a', { href: where('about', ''), current: true }, `only ${about} ×`)), list && line(list, SPANS[since]), changes(list)];
}

export const views = {
  services: ([name], query) => name ? service(name) : services(query),
  nodes: ([name], query) => name ? node(name) : nodes(query),
  changes: change,
};
