// Combines Preact with htm's tagged templates, so that the pages need no build step.
//
// Components are classes or plain functions. Hooks would need an import map, which the content
// security policy forbids.

import htm from "./vendor/htm.module.js";
import { h } from "./vendor/preact.mjs";

export { Component, createRef, render } from "./vendor/preact.mjs";

/** @typedef {import("./vendor/preact.mjs").ComponentChildren} View */

export const html = htm.bind(h);
