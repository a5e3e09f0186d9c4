#!/bin/sh
# Node.js 20.20.2: a signal of AbortSignal.any([AbortSignal.timeout(ms)]) is not aborted if garbage is collected first.
#
# This is the usual way to give a request both a time limit and a way to cancel it. One would guess that the combined
# signal keeps its sources alive, at least while it has a listener. It does not, so the time limit is silently lost.
# An AbortController with setTimeout works.
#
# Seen:
#     v20.20.2: aborted without a collection: true, with one: false
#
# Needs `node` of that version. Installs nothing. Exits 0 while it is so.
set -eu
node --expose-gc --input-type=module -e '
const sleep = ms => new Promise(resume => setTimeout(resume, ms));
async function isAborted(meanwhile) {
  const signal = AbortSignal.any([AbortSignal.timeout(500)]);
  signal.addEventListener("abort", () => {});
  await sleep(1);
  meanwhile();
  await sleep(1000);
  return signal.aborted;
}
const plain = await isAborted(() => {}), collected = await isAborted(gc);
console.log(`${process.version}: aborted without a collection: ${plain}, with one: ${collected}`);
process.exit(plain && !collected ? 0 : 1);'
