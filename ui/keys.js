// Keys: read first, then edited; saved only if nothing else was written since, and taken back if wanted.
import { $, a, ago, blocked, count, done, draw, enc, field, go, group, h, keyLink, link, live, more, need, p, say, search, send, toClipboard, twice } from './base.js';

const FOLD = 200; // with more keys, folders fold, and only names are searched
const decode = value => { try { return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(atob(value || ''), c => c.charCodeAt())); } catch { return null; } };
const path = key => '/v1/kv/' + enc(key);
const read = async key => { const { ok, value } = await send('GET', path(key)); return ok ? value[0] : null; };
// Resolves to the key as it is then if this has written it, and to false if something else was written since.
const write = async (key, text, index, flags = 0) => {
  const reply = await send('PUT', `${path(key)}?cas=${index}&flags=${flags}`, text), now = reply.value === true && await read(key);
  return reply.ok ? now && decode(now.Value) === text && now : done(reply);
};
const remove = async (key, index) => (await send('DELETE', `${path(key)}?cas=${index}`)).value === true;

let draft = null, writes = 0;
const reload = href => { writes++; href ? go(href) : draw(); }, leave = () => { draft = null; draw(); };
const isJson = text => { try { return typeof JSON.parse(text) === 'object'; } catch { return false; } };
const lines = () => {
  const was = draft.was.split('\n'), now = draft.text.split('\n');
  while (was.length && was[0] === now[0]) { was.shift(); now.shift(); }
  while (was.length && was.at(-1) === now.at(-1)) { was.pop(); now.pop(); }
  return h('div.diff', { id: 'diff' }, was.map(l => h('del', '− ' + l)), now.map(l => h('ins', '+ ' + l)), isJson(draft.was) && !isJson(draft.text) && h('p.note', 'It is no JSON any more.'));
};

let saving = null;
const save = () => { saving ||= store().finally(() => { saving = null; }); };
async function store() {
  const { key, text, was, index, flags } = draft, written = await write(key, text, index, flags);
  if (written === undefined) return;
  if (!written) { const theirs = await read(key); Object.assign(draft, { theirs: decode(theirs?.Value) ?? '', now: theirs?.ModifyIndex || 0 }); return draw(); }
  draft = null; reload(keyLink(key));
  say('Saved.', async () => { say(await (index ? write(key, was, written.ModifyIndex, flags) : remove(key, written.ModifyIndex)) ? 'As it was.' : 'Changed since: nothing undone.'); reload(); });
}
const editor = () => [draft.theirs != null && h('div.note', { role: 'alert' }, 'Something else has just written ', h('code', draft.theirs), '. Yours is not saved. ', h('button', { click: leave }, 'Take theirs'), ' ',
  h('button', { click: () => { Object.assign(draft, { was: draft.theirs, index: draft.now, theirs: null }); draw(); } }, 'Go on with mine')),
h('textarea', { id: 'draft', label: 'Value of ' + draft.key, spellcheck: 'false', input: e => { draft.text = draft.was.includes('\r') ? e.target.value.replace(/\n/g, '\r\n') : e.target.value; $('diff').replaceWith(lines()); }, keydown: e => { if (e.key === 'Enter' && (e.ctrlKey || e.metaKey) && draft.theirs == null) save(); if (e.key === 'Escape' && draft.text === draft.was) leave(); } }, draft.text), lines(),
h('button.main', { disabled: blocked() || draft.theirs != null, click: save }, 'Save'), ' ', h('button', { click: leave }, 'Leave as it was')];

// What is deleted was read before, so that it can be written back.
// All or none are written: halves find those that cannot be. Resolves to their number.
const back = async ops => (await send('PUT', '/v1/txn', ops)).ok ? 0 : ops.length < 2 ? 1 : await back(ops.splice(ops.length / 2)) + await back(ops);
async function drop(rows, url) {
  const reply = await send('DELETE', url);
  if (reply.value === false) return say('Changed meanwhile: nothing deleted.');
  reload(link('keys'));
  done(reply, `${count(rows.length, 'key')} deleted.`, async () => {
    const ops = rows.map(({ Key, Value, Flags }) => ({ KV: { Verb: 'cas', Index: 0, Key, Value, Flags } }));
    let left = 0; for (let n = 0; n < ops.length; n += 64) left += await back(ops.slice(n, n + 64));
    say(left ? `${count(left, 'key')} could not be written back.` : 'As it was.');
    reload(rows.length === 1 && keyLink(rows[0].Key));
  });
}
const dropAll = async folder => drop((await send('GET', path(folder) + '?recurse')).value, path(folder) + '?recurse');

function one(key, found) {
  const text = decode(found.Value), holder = found.Session && need(`/v1/session/info/${found.Session}`)?.[0], editing = draft?.key === key, time = need(`/v1/changes?kind=key&limit=1&about=${enc(key)}`, found.ModifyIndex)?.[0]?.Time;
  const edit = async () => {
    const now = await read(key) || found, text = decode(now.Value) ?? '';
    draft = { key, text, was: text, index: now.ModifyIndex, flags: now.Flags }; draw(); requestAnimationFrame(() => { const box = $('draft'); box.focus(); box.selectionStart = text.length; });
  };
  return [h('h1', key), p(time ? ['Changed ', ago(time), ' ago'] : `Changed at index ${found.ModifyIndex}`, found.Session && `. Locked by ${holder ? `${holder.Name || 'a session'} on ${holder.Node}` : found.Session}`),
    found.Session && editing && h('p.note', 'A lock holder wrote this: changing it may make two lead.'),
    h('div.gap', editing ? editor() : [text == null ? p(`${atob(found.Value).length} bytes, no text`) : h('pre.value', text),
      h('div.bar', text != null && [h('button', { id: 'edit', disabled: blocked(), click: edit }, 'Edit'), h('button', { click: () => toClipboard(text) }, 'Copy')], twice('Delete', 'Yes, delete it', () => drop([found], `${path(key)}?cas=${found.ModifyIndex}`)))])];
}
function make(folder) {
  if (!draft?.fresh) draft = { key: folder, text: '', was: '', index: 0, flags: 0, fresh: true };
  return [h('h1', 'A new key'), h('p.bar', field('folder/name', { id: 'new-key', value: draft.key, input: e => { draft.key = e.target.value; } })), editor()];
}

function keys(_, query) {
  const key = decodeURIComponent(location.pathname.slice(link('keys').length + 1)), text = (query.get('q') || '').toLowerCase(), making = query.get('new');
  const version = `${writes} ${live.changes.find(c => c.Kind === 'key')?.Index}`, told = need('/v1/kv/?keys', version), names = told || [], few = names.length <= FOLD, all = few && names.length && need('/v1/kv/?recurse', version);
  const found = names.includes(key) && (all ? all.find(r => r.Key === key) : need(path(key), version)?.[0]), value = new Map((all || []).map(r => [r.Key, decode(r.Value) ?? 'no text']));
  if (making == null && draft?.fresh) draft = null;
  const fits = names.filter(k => k.toLowerCase().includes(text) || value.get(k)?.toLowerCase().includes(text)), folders = [...group(fits, k => k.slice(0, k.lastIndexOf('/', k.length - 2) + 1))];
  const lit = word => { const at = text ? word.toLowerCase().indexOf(text) : -1; return at < 0 ? word : [word.slice(0, at), h('mark', word.slice(at, at + text.length)), word.slice(at + text.length)]; };
  const tree = ([name, list]) => {
    const open = few || text || key.startsWith(name), href = k => keyLink(k) + (text && '?q=' + enc(text));
    return [h('h2', name && a(keyLink(name), lit(name)), !open && ` ${count(list.length, 'key')}`), open && list.slice(0, FOLD).map(k => h('a', { href: href(k), 'data-row': true, current: k === key }, h('b', lit(k.slice(name.length))), h('span', lit((value.get(k) || '').split('\n')[0])))), open && more(list, FOLD)];
  };
  const inside = key.endsWith('/') && names.filter(k => k.startsWith(key)).length, chosen = key || making != null;
  return h('div.keys' + (chosen ? '.chosen' : ''), h('section', h(chosen ? 'h2.title' : 'h1', 'Keys'), search(few ? 'Any part of a key or value' : 'Any part of a key'), h('p.gap', a(link('keys') + '?new=', 'New key')),
    h('div.tree', { id: 'tree', 'data-still': true }, folders.slice(0, 500).map(tree), told && !fits.length && p(names.length ? 'No key has this.' : 'No keys yet.'))),
  h('section', chosen && h('a.back', { href: link('keys') }, 'All keys'), making != null ? make(making) : found && inside < 2 ? one(key, found)
    : inside ? [h('h1', key), p(count(inside, 'key')), h('div.bar', a(`${link('keys')}?new=${enc(key)}`, 'New key in it'), twice('Delete all', `Yes, delete ${count(inside, 'key')}`, () => dropAll(key)))]
      : told && p(names.includes(key) ? 'Its value is not known yet.' : key ? `There is no key ${key}.` : 'Choose a key.')));
}
export const views = { keys };
