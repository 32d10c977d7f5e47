// What the build adds to the engine. In unit tests, Node.js gives the same answers by itself.

import { webcrypto } from "node:crypto";
import { equal, rejects } from "./expect.ts";

const { subtle } = crypto;
const bytes = (text: string) => new TextEncoder().encode(text);
const hex = (buffer: ArrayBuffer) => Array.from(new Uint8Array(buffer), (byte) => byte.toString(16).padStart(2, "0")).join("");
/** Versions of the locale data differ in their kinds of spaces. */
const spaced = (...texts: string[]) => texts.map((text) => text.replace(/\s/g, " "));

export const standards = {
  timeZones() {
    const [winter, summer] = [new Date("2026-03-29T00:59:00Z"), new Date("2026-03-29T01:00:00Z")];
    equal(
      [winter, summer].map((date) => date.toLocaleString("de-DE", { timeZone: "Europe/Berlin" })),
      ["29.3.2026, 01:59:00", "29.3.2026, 03:00:00"],
    );
    equal(winter.toLocaleDateString("en-US", { timeZone: "America/Chicago" }), "3/28/2026");
    equal(spaced(winter.toLocaleTimeString("en-US", { timeZone: "Asia/Kathmandu" })), ["6:44:00 AM"]);
    equal(new Intl.DateTimeFormat("en-GB", { dateStyle: "long", timeZone: "UTC" }).format(winter), "29 March 2026");
    return rejects("RangeError", () => winter.toLocaleString("en-US", { timeZone: "Mars/Olympus" }));
  },

  numbers() {
    const price = new Intl.NumberFormat("de-DE", { style: "currency", currency: "EUR" }).format(1234.5);
    equal(spaced(price, (1234.5).toLocaleString("en-US"), [1000n, 0.5].toLocaleString("de-DE")), ["1.234,50 €", "1,234.5", "1.000,0,5"]);
    equal(
      [1, 2].map((count) => count.toLocaleString("en-GB", { style: "unit", unit: "liter", unitDisplay: "long" })),
      ["1 litre", "2 litres"],
    );
    equal(new Intl.PluralRules("en-US", { type: "ordinal" }).select(22), "two");
    equal(new Intl.RelativeTimeFormat("en-GB").format(-2, "day"), "2 days ago");
    equal(new Intl.ListFormat("en-US").format(["a", "b", "c"]), "a, b, and c");
  },

  text() {
    equal(
      ["Zoe", "émile", "Adam", "eve"].sort((a, b) => a.localeCompare(b)),
      ["Adam", "émile", "eve", "Zoe"],
    );
    const rows = ["“a”", "😀", "20\u00a0m", "20 µm", "m²", "m3", "Yildiz", "Yıldız", "Йод", "李", "王"];
    equal(
      [...rows].reverse().sort((a, b) => a.localeCompare(b, "default")),
      rows,
    );
    equal(["ΟΔΟΣ ΣΑΣ.".toLowerCase(), "Σ ΆΣ".toLocaleLowerCase()], ["οδος σας.", "σ άς"]);
    equal(["a10", "a9"].sort(new Intl.Collator("en-US", { numeric: true }).compare), ["a9", "a10"]);
    equal(["e\u0301".normalize(), "\ufb01".normalize("NFKD")], ["\u00e9", "fi"]);
    equal(
      ["Jörg", "李", "a1"].map((name) => /^\p{L}+$/u.test(name)),
      [true, true, false],
    );
    equal("Ωa-1".replace(new RegExp("[^\\p{Lu}\\d]|\\p{N}", "gu"), ""), "Ω");
  },

  specialForms() {
    const rows = ["col·la", "colm", "fi", "ﬁ", "Fi", "IV", "Ⅳ", "TM", "™", "ил", "й\u0323а", "吉", "𠮷", "李"];
    equal([...rows].reverse().sort(new Intl.Collator("en-US").compare), rows);
  },

  cases() {
    const signs = [/k/iu.test("\u212a"), /^[a-z]+$/iu.test("ſ"), new RegExp("å", "iv").test("\u212b"), /^\w\b/iu.test("\u212a")];
    equal(
      [...signs, /𐐀/iu.test("𐐨"), /ი/i.test("Ი"), /[^\p{Lu}]/iu.test("a"), /k/i.test("\u212a")],
      [...Array(6).fill(true), false, false],
    );
    equal([/(\S+)-\1/iu.exec("a \u212aი-kᲘ")?.[1], /k/iu.source], ["\u212aი", "k"]);
    const empty = new RegExp("", "giv");
    equal(["a𐐀".split(empty), "a𐐀".replace(empty, () => "-"), [..."ი𐐀".matchAll(empty)].length], [["a", "𐐀"], "-a-𐐀-", 3]);
  },

  async cryptoModule() {
    equal([webcrypto.getRandomValues(new Uint8Array(32)).some(Boolean), webcrypto.randomUUID().length], [true, 36]);
    equal(hex(await webcrypto.subtle.digest("SHA-1", bytes(""))), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
  },

  async derivation() {
    const [salt, info] = [bytes("salt"), bytes("info")];
    const password = await subtle.importKey("raw", bytes("password"), "PBKDF2", false, ["deriveBits"]);
    equal(hex(await subtle.deriveBits({ name: "PBKDF2", hash: "SHA-256", salt, iterations: 100_000 }, password, 64)), "0394a2ede332c9a1");
    const secret = await subtle.importKey("raw", bytes("secret"), "HKDF", false, ["deriveKey"]);
    const key = await subtle.deriveKey({ name: "HKDF", hash: "SHA-256", salt, info }, secret, { name: "AES-GCM", length: 256 }, false, [
      "encrypt",
      "decrypt",
    ]);
    const sealing = { name: "AES-GCM", iv: new Uint8Array(12) };
    const sealed = await subtle.encrypt(sealing, key, bytes("tea"));
    equal(
      [hex(sealed), new TextDecoder().decode(await subtle.decrypt(sealing, key, sealed))],
      ["9f6640c651947ac463f50586fb2eafff09f1d1", "tea"],
    );
    await rejects("OperationError", () => subtle.decrypt({ ...sealing, additionalData: info }, key, sealed));
  },

  async signatures() {
    const hash = "SHA-256";
    const accepts = (algorithm: AlgorithmIdentifier, key: CryptoKey, signature: BufferSource) =>
      Promise.all(["tea", "ale"].map((text) => subtle.verify(algorithm, key, signature, bytes(text))));
    for (const algorithm of [{ name: "HMAC", hash }, { name: "ECDSA", namedCurve: "P-256", hash }, { name: "Ed25519" }]) {
      const made = await subtle.generateKey(algorithm, true, ["sign", "verify"]);
      const { privateKey, publicKey } = "privateKey" in made ? made : { privateKey: made, publicKey: made };
      // The secret is random.
      const { d, k } = await subtle.exportKey("jwk", privateKey);
      equal(new Set(d ?? k).size > 8, true);
      const copy = await subtle.importKey("jwk", await subtle.exportKey("jwk", publicKey), algorithm, false, ["verify"]);
      equal(await accepts(algorithm, copy, await subtle.sign(algorithm, privateKey, bytes("tea"))), [true, false]);
    }
    const decoded = (base64: string) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
    for (const [name, signature] of Object.entries(RSA_SIGNATURES)) {
      const algorithm = { name, hash, saltLength: 32 };
      const key = await subtle.importKey("spki", decoded(RSA_KEY), algorithm, false, ["verify"]);
      equal(await accepts(algorithm, key, decoded(signature)), [true, false]);
    }
  },
};

/** A short public key, and its signatures of "tea". */
const RSA_KEY =
  "MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQCzWKAfUC9L71JfiJRqUrKpVR1FRWI3tgQbqwhHtuxFJRNI7pN6QvYXr7f3Z0uAti7Tx6qODoV7etuyU4+8uBE/7L2miTBkEuDZRiK65YSHjB/3LILfMIbA5Nl5WuBApgFxkPwqHRETN+Uj3UyjhHF/2iB7CUuy/Uyf9f4pAWwRoQIDAQAB";
const RSA_SIGNATURES = {
  "RSASSA-PKCS1-v1_5":
    "pEkJmmWMvheu7dp006qgfE+/E99dT0yK2VKcGTk2nMTq9+xE69fNFnt2QZpkc9ZzEMNmM82gLhgM4sX7S7xyKrSVnpqntbx58pROGUE7p4NFvc/V6Fe7Ub9LYKbZ+aguRk3cA1uCvILTuR75wb9VZcQIJnu8pv+xUjd3TMKbiaw=",
  "RSA-PSS":
    "AvMuEmFHy8xw45LgdJZw59E/oAUEuSZL511Fn46PH8OTrZMddN1MzADIhYiY7nPZlASGdDeOeoeLC1mbm96patVcA+CGWOwHG+3l5Ao5ubv9FBblKNPm2hoEqygD3cXCSTexFEOWNpuFGN15tW8xdpkXyQDM9wY6M/dPNxL8HTY=",
};
