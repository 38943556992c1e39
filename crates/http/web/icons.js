// Defines the dashboard's SVG line icons, drawn on a 16 by 16 grid.

import { html } from "./view.js";

const PATHS = {
  cluster:
    "M10 3.5a2 2 0 1 1-4 0 2 2 0 0 1 4 0M5 12a2 2 0 1 1-4 0 2 2 0 0 1 4 0M15 12a2 2 0 1 1-4 0 2 2 0 0 1 4 0M7 5.3l-3 5M9 5.3l3 5M5 12h6",
  plots: "M1.5 2v12h13M4 10.5l3-4 2.5 2.5L14 3.5",
  keys: "M8 10.5a3 3 0 1 1-6 0 3 3 0 0 1 6 0M7.2 8.3 13.5 2M11.5 4l2.3 2.3M9.5 6l1.7 1.7",
  memory: "M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0M8 2v6l4.2 4.2M8 8h6",
  indexes: "M11.5 7a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0M10.3 10.3 14 14",
  versioned: "M8 2 14 5 8 8 2 5zM2 8l6 3 6-3M2 11l6 3 6-3",
  leases: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7M8 9.7v1.6",
  queues: "M2 4v8M5.3 4v8M8.6 4v8M11.5 5.5 14 8l-2.5 2.5",
  console: "M2.5 4l4 4-4 4M8.5 12.5h5",
  clients:
    "M10.7 4.7a2.7 2.7 0 1 1-5.4 0 2.7 2.7 0 0 1 5.4 0M2.5 14c.3-2.7 2.5-4.2 5.5-4.2s5.2 1.5 5.5 4.2",
  slowlog: "M13.5 9a5.5 5.5 0 1 1-11 0 5.5 5.5 0 0 1 11 0M8 6v3l2 1.2M6.3 1.2h3.4",
  log: "M5.5 4H14M5.5 8H14M5.5 12H14M2 4h.5M2 8h.5M2 12h.5",
  users: "M8 1.5 13.5 3.5v4c0 3.3-2.2 5.8-5.5 7-3.3-1.2-5.5-3.7-5.5-7v-4zM5.7 8l1.7 1.7 3-3.4",
  settings: "M2 4.5h7M12 4.5h2M2 11.5h2M7 11.5h7M9 3h3v3H9zM4 10h3v3H4z",
  backups: "M1.5 2.5h13v3h-13zM2.5 5.5v8h11v-8M6.5 8.5h3",
  theme: "M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0M8 2v12M8 5h4.5M8 8h6M8 11h4.5",
  switch: "M2.5 5h11M10.5 2l3 3-3 3M13.5 11h-11M5.5 8l-3 3 3 3",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  refresh: "M13.5 8A5.5 5.5 0 1 1 11.7 3.9M13 1.5v3.3H9.7",
  add: "M8 3v10M3 8h10",
  edit: "M2.5 13.5l.7-3L11 2.7 13.3 5l-7.8 7.8zM9.5 4.2l2.3 2.3",
  view: "M1.5 8S4 3.5 8 3.5 14.5 8 14.5 8 12 12.5 8 12.5 1.5 8 1.5 8M10 8a2 2 0 1 1-4 0 2 2 0 0 1 4 0",
  remove: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.6 9h6.8l.6-9",
  closed: "M6 4l4 4-4 4",
  open: "M4 6l4 4 4-4",
};

/** @param {{name: keyof typeof PATHS}} props */
export const Icon = ({ name }) =>
  html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;

/** @param {{name: keyof typeof PATHS, label: string, onClick: () => void}} props */
export const IconButton = ({ name, label, onClick }) => html`
  <button type="button" class="quiet square" title=${label} aria-label=${label} onClick=${onClick}>
    <${Icon} name=${name} />
  </button>`;
