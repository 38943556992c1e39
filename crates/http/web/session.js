// Shows the login page, and the controls that log out and switch users.

import { discardToken, get, isProblem, send, storeToken } from "./api.js";
import { shown } from "./bytes.js";
import { Field } from "./dialog.js";
import { IconButton } from "./icons.js";
import { Failure } from "./parts.js";
import { Poll } from "./poll.js";
import { Component, createRef, html } from "./view.js";

/** @import {Polled} from "./poll.js" */
/** @import {View} from "./view.js" */

/** @typedef {{user: import("./bytes.js").Bytes, logged_in: boolean, version: string}} Session */

/** How soon the page notices that its session has ended, or that another tab has replaced it. */
const CHECK_MS = 2000;
/** The tabs of a browser share the session, so they tell each other when it changes. */
const tabs = new BroadcastChannel("session");
tabs.addEventListener("message", () => location.reload());

/** Reloads all tabs, which discards the previous user's data, such as the console's history. */
function restart() {
  tabs.postMessage(null);
  location.reload();
}

/** @param {FormData} form */
async function logIn(form) {
  const login = { user: form.get("user") || "default", password: form.get("password") };
  storeToken((await send("POST", "session", login)).token);
  const session = await get("session").catch((error) => {
    if (!isProblem(error, "unauthorized")) throw error;
  });
  if (!session?.logged_in) {
    throw new Error(
      "The password is correct, but the session was not accepted. Allow cookies for this site. Behind a load balancer, configure a cluster secret or sticky sessions.",
    );
  }
  restart();
}

/** Without its token the cookie is worthless, so this also works if the node is unreachable. */
async function logOut() {
  storeToken(null);
  await send("DELETE", "session", undefined, AbortSignal.timeout(CHECK_MS)).catch(() => null);
  restart();
}

/** @typedef {{hasEnded?: boolean, onCancel?: () => void}} LoginProps */
/** @typedef {{isBusy: boolean, error: Error | null}} LoginState */

/** @extends {Component<LoginProps, LoginState>} */
class Login extends Component {
  state = { isBusy: false, error: null };
  form = createRef();

  componentDidMount() {
    document.title = "Log in · Quorate";
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
    this.form.current.elements.user.focus();
  }

  /** @param {SubmitEvent} event */
  submit = (event) => {
    event.preventDefault();
    if (this.state.isBusy) return;
    this.setState({ isBusy: true, error: null });
    logIn(new FormData(this.form.current)).catch((error) => {
      this.setState({ isBusy: false, error });
      this.form.current.elements.password.value = "";
      this.form.current.elements.password.focus();
    });
  };

  render() {
    const { hasEnded, onCancel } = this.props;
    const { isBusy, error } = this.state;
    return html`
      <main class="login">
        <form class="card fields" method="post" ref=${this.form} onSubmit=${this.submit} aria-busy=${isBusy}>
          <p class="brand"><img src="dashboard/icon.svg" alt="" />Quorate</p>
          <h1>${onCancel ? "Switch user" : "Log in"}</h1>
          ${
            hasEnded &&
            !error &&
            html`<p class="notice warn" role="alert">Your session has ended. This happens when a session expires, a user is disabled, a password changes, or a node without a cluster secret restarts.</p>`
          }
          <${Field} label="User" name="user" placeholder="default" autocomplete="username" autocapitalize="off" />
          <${Field} label="Password" name="password" type="password" autocomplete="current-password" />
          <${Failure} error=${error} />
          ${!isSecureContext && html`<p class="notice warn">This connection is not encrypted, so the password is sent in plain text.</p>`}
          <button class="primary" aria-disabled=${isBusy}>${isBusy ? "Working…" : "Log in"}</button>
          ${onCancel && html`<button type="button" onClick=${onCancel}>Cancel</button>`}
        </form>
      </main>`;
  }
}

/** @param {{session: Session, onSwitch: () => void}} props */
const Account = ({ session: { user, logged_in }, onSwitch }) => html`
  <div class="account">
    <p title=${shown(user)}><span class="muted">User</span> <b class="data">${shown(user)}</b></p>
    <${IconButton} name="switch" label="Switch user" onClick=${onSwitch} />
    ${logged_in && html`<${IconButton} name="logout" label="Log out" onClick=${logOut} />`}
  </div>`;

/** @typedef {{children: (account: View, session: Session) => View}} GateProps */
/** @typedef {{isSwitching: boolean}} GateState */

/**
 * Shows its children, which receive the account controls, only while the node accepts the user.
 *
 * @extends {Component<GateProps, GateState>}
 */
export class Gate extends Component {
  state = { isSwitching: false };
  /** @type {string | undefined} The user whose data the page holds. */
  user;

  load = async () => {
    /** @type {Session} */
    const session = await get("session").catch((error) => {
      if (!isProblem(error, "unauthorized") || !discardToken() || this.user) throw error;
      // The token was left from an earlier visit, and the node may not require a login.
      return get("session");
    });
    this.user ??= JSON.stringify(session.user);
    if (this.user !== JSON.stringify(session.user)) location.reload();
    return session;
  };

  /** @param {Polled<Session>} polled */
  show = ({ value: session, error }) => {
    if (isProblem(error, "unauthorized")) return html`<${Login} hasEnded=${session !== null} />`;
    if (!session) return error && html`<main class="login"><${Failure} error=${error} /></main>`;
    if (this.state.isSwitching)
      return html`<${Login} onCancel=${() => this.setState({ isSwitching: false })} />`;
    const onSwitch = () => this.setState({ isSwitching: true });
    return this.props.children(
      html`<${Account} session=${session} onSwitch=${onSwitch} />`,
      session,
    );
  };

  render() {
    return html`<${Poll} load=${this.load} every=${CHECK_MS}>${(/** @type {Polled<Session>} */ it) => this.show(it)}<//>`;
  }
}
