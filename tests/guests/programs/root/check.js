// Runs hot loops, which V8 compiles, and prints a hash of their results.
'use strict';
const { createHash } = require('crypto');
const zlib = require('zlib');

let state = 1;
function random() {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return state >>> 0;
}
const text = (length) => Array.from({ length }, () => 'abc\u00e9\u03b1'[random() % 5]).join('');

const rounds = {
    integers() {
        const [a, b] = [random() | 0, (random() >> random() % 32) | 1];
        return [Math.imul(a, b), a / b | 0, a % b, Math.clz32(b), a << b, a >>> b, BigInt(a) ** 5n / BigInt(b)];
    },
    floats() {
        const [x, y] = [(random() - 2 ** 31) / (random() % 1000), random() / 2 ** (random() % 64)];
        return [x * y, x / y, x % y, Math.sqrt(y), Math.round(x), Math.trunc(x), Math.fround(x), Math.min(x, y), x | 0, y.toPrecision(9)];
    },
    strings() {
        const [all, word] = [text(40), text(3)];
        return [all.indexOf(word), all.replace(/a+(b|c)\u03b1?/g, '$1'), all.toUpperCase(), Buffer.from(all).toString('base64')];
    },
    arrays() {
        const floats = Float32Array.from({ length: 9 }, () => random() / 7).sort();
        return [floats.reduce((sum, next) => sum + next), JSON.parse(JSON.stringify([...floats]))[4], Uint8ClampedArray.of(random() % 600 / 2)];
    },
};

for (const [name, round] of Object.entries(rounds)) {
    const all = Buffer.from(Array.from({ length: 30000 }, () => round().join()).join('\n'));
    const back = zlib.gunzipSync(zlib.gzipSync(all, { level: 1 }));
    console.log(name, all.equals(back), createHash('sha256').update(all).digest('hex'));
}
