// Locks, elections and watched settings through coord's HTTP gateways.
// Copy this file into your project. It has no dependencies.

import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import http from "node:http";
import https from "node:https";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const LONG_POLL_MS = 10_000; // well below the timeouts of proxies
const MAX_TIMEOUT_MS = 3_000;
const RELEASE_TIMEOUT_MS = 8_000;
const RETRY_PAUSE_MS = 500;
const TRANSIENT_STATUSES = new Set([408, 429, 500, 502, 503, 504]);

/** The lock at `path` ended before its work did. */
export class LockLostError extends Error {
  name = "LockLostError";

  constructor(path, cause) {
    super(`lock lost: ${path}: ${cause.message}`, { cause });
    this.path = path;
  }
}

/** A refusal, with its HTTP `status` and a `code` such as "login". */
export class CoordError extends Error {
  name = "CoordError";

  constructor(response) {
    // A proxy's error page may quote the URL, which has the holder ID.
    const { code, detail } = fieldsOf(response);
    const reason = code ? detail : "the response is not from a coord gateway";
    super(`HTTP ${response.status}: ${reason}`);
    this.status = response.status;
    this.code = code;
  }
}

/**
 * Runs under a lock, and must stop as soon as `signal` aborts.
 * `token` is a fencing token: each holder gets a greater one.
 *
 * @template T
 * @typedef {(hold: {signal: AbortSignal, token: bigint}) => Promise<T>} Work
 */

/** Uses one gateway until it fails, and then the next. */
export class Client {
  #gateways;
  #current = 0;
  #requestOptions;
  #ttlMs;
  #log;

  /**
   * @param {object} options
   * @param {string[]} options.gateways such as "https://coord-1:4181"
   * @param {string} [options.auth] "user:password"
   * @param {import("node:tls").SecureContextOptions} [options.tls] such as `{ ca }`
   * @param {number} [options.ttlMs] how long a dead holder blocks a lock
   * @param {(message: string) => void} [options.log] reports retries and losses
   */
  constructor({ gateways, auth, tls, ttlMs = 15_000, log = console.warn }) {
    if (!Array.isArray(gateways) || gateways.length === 0) {
      throw new TypeError("gateways must be an array of at least one URL");
    }
    if (!Number.isInteger(ttlMs) || ttlMs < 1000) {
      throw new RangeError("ttlMs must be an integer of at least 1000");
    }
    this.#gateways = gateways.map(parseGateway);
    this.#requestOptions = { ...tls, auth };
    this.#ttlMs = ttlMs;
    this.#log = log;
  }

  /**
   * Waits for the lock at `path`, runs `work`, and releases the lock.
   * Settles as `work` does, or rejects with a LockLostError.
   *
   * Aborting `signal` leaves the queue, or tells `work` to stop. The lock is
   * still renewed until `work` settles. Other clients can see `name`.
   *
   * @template T
   * @param {string} path
   * @param {Work<T>} work
   * @param {{signal?: AbortSignal, name?: string}} [options]
   * @returns {Promise<T>}
   */
  async withLock(path, work, { signal, name = "" } = {}) {
    signal?.throwIfAborted();
    // The ID is secret: whoever knows it can release the lock.
    const hold = { path, target: resource("locks", path), id: randomUUID() };
    try {
      Object.assign(hold, await this.#acquire(hold, Buffer.from(name), signal));
      signal?.throwIfAborted();
      return await this.#run(hold, work, signal);
    } finally {
      await this.#release(hold).catch((error) => {
        this.#log(
          `coord: could not release ${path}, leaving it to expire: ${error.message}`,
        );
      });
    }
  }

  /**
   * Stands for election under `name`, and runs `work` once it is elected.
   * If it loses the lead, it aborts `work` and stands again. Otherwise it
   * behaves like `withLock`.
   *
   * @template T
   * @param {string} path
   * @param {string} name
   * @param {Work<T>} work
   * @param {{signal?: AbortSignal}} [options]
   * @returns {Promise<T>}
   */
  async lead(path, name, work, { signal } = {}) {
    while (true) {
      try {
        return await this.withLock(path, work, { signal, name });
      } catch (error) {
        // `work` may have lost another lock, which is an error like any other.
        if (!(error instanceof LockLostError && error.path === path)) {
          throw error;
        }
        this.#log(`coord: ${error.message}; standing for election again`);
      }
    }
  }

  /**
   * Yields the leader's name, or null if nobody leads, and then each new name.
   *
   * @param {string} path
   * @param {{signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<string | null>}
   */
  async *watchLeader(path, { signal } = {}) {
    let last;
    for await (const body of this.#poll(resource("locks", path), signal)) {
      const { holder } = JSON.parse(body);
      const name = holder ? (holder.data ?? "") : null;
      if (name !== last) yield name;
      last = name;
    }
  }

  /**
   * Yields the data at `path`, or null if it is missing, and then each change.
   * It may skip a value that is replaced quickly.
   *
   * @param {string} path
   * @param {{signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Buffer | null>}
   */
  watch(path, { signal } = {}) {
    return this.#poll(resource("data", path), signal);
  }

  async *#poll(target, signal) {
    const request = { method: "GET", target, signal };
    while (true) {
      const response = await this.#request(request);
      const { status, etag, body } = response;
      if (status === 304) continue;
      if (status === 200 && etag) {
        yield body;
      } else if (status === 404 && etag?.endsWith('"missing"')) {
        yield null;
      } else {
        throw new CoordError(response);
      }
      request.headers = { "If-None-Match": etag };
      request.waitMs = LONG_POLL_MS;
    }
  }

  async #acquire(hold, body, signal) {
    const { target, id } = hold;
    const query = { holder: id, ttl: `${this.#ttlMs}ms` };
    const request = { method: "PUT", target, query, body, signal };
    request.onAttempt = (index) => (hold.gateway = index);
    // The first wait is short, so that a gateway that hangs is noticed soon.
    for (let waitMs = 1000; ; waitMs = LONG_POLL_MS) {
      const response = await this.#request({ ...request, waitMs });
      // Asking again at once keeps the place in the queue.
      if (fieldsOf(response).code === "held") continue;
      // A grant that arrives late may have expired: ask for it again.
      const grant = grantOf(response);
      if (grant.deadline - performance.now() > this.#ttlMs / 2) return grant;
    }
  }

  async #run(hold, work, signal) {
    const working = new AbortController();
    const stopWork = () => working.abort(signal.reason);
    signal?.addEventListener("abort", stopWork);

    // Renewals outlive `signal`, because work needs the lock while it shuts down.
    const renewing = new AbortController();
    const renewals = this.#keepAlive(hold, renewing);
    renewals.catch((error) => working.abort(error));
    try {
      return await work({ signal: working.signal, token: hold.token });
    } finally {
      signal?.removeEventListener("abort", stopWork);
      working.abort();
      renewing.abort();
      await renewals; // a LockLostError replaces the outcome of the work
    }
  }

  /** Renews until `controller` aborts, or rejects with a LockLostError. */
  async #keepAlive({ path, target, id, token, deadline }, controller) {
    const { signal } = controller;
    const query = { holder: id, token };
    const request = { method: "PUT", target, query, signal };
    const expired = new Error("no gateway renewed it in time");
    const expire = () => controller.abort(expired);
    while (!signal.aborted) {
      const timer = setTimeout(expire, deadline - performance.now());
      try {
        await sleep(this.#ttlMs / 5, undefined, { signal });
        deadline = grantOf(await this.#request(request)).deadline;
      } catch (error) {
        if (!signal.aborted) throw new LockLostError(path, error);
      } finally {
        clearTimeout(timer);
      }
    }
    // Work that blocks the event loop can end before an overdue timer fires.
    if (signal.reason === expired || performance.now() >= deadline) {
      throw new LockLostError(path, expired);
    }
  }

  /** Gives up the lock, or the place in its queue. */
  async #release({ target, id, token, gateway }) {
    const signal = AbortSignal.timeout(RELEASE_TIMEOUT_MS);
    const query = token ? { holder: id, token } : { holder: id };
    const request = { method: "DELETE", target, query, signal };
    // Only `gateway` can stop a request for the lock that is still on its way.
    let response = await this.#request(request, token ? undefined : gateway);
    if (response.status === 409 && !token) {
      // The lock was granted while we were leaving. The refusal has its token.
      query.token = tokenOf(response);
      response = await this.#request(request);
    }
    if (![204, 410].includes(response.status)) throw new CoordError(response);
  }

  /**
   * Tries the gateways from `index` on, until one answers or the signal aborts.
   * Every request in this file is safe to repeat.
   */
  async #request(request, index = this.#current) {
    const { method, target, signal, onAttempt } = request;
    // Any number of calls may share a signal. Each removes its listeners.
    if (signal) setMaxListeners(0, signal);
    const count = this.#gateways.length;
    for (let attempt = 1; ; attempt++) {
      signal?.throwIfAborted();
      const gateway = this.#gateways[index];
      onAttempt?.(index);
      try {
        return await this.#send(gateway, request);
      } catch (error) {
        signal?.throwIfAborted();
        const reason = `${gateway.host}: ${error.message || error.code}`;
        this.#log(`coord: retrying ${method} ${target}: ${reason}`);
      }
      const next = (index + 1) % count;
      if (this.#current === index) this.#current = next;
      index = next;
      if (attempt % count === 0) {
        // After an abort, the next attempt throws the signal's own reason.
        await sleep(RETRY_PAUSE_MS, undefined, { signal }).catch(() => {});
      }
    }
  }

  /** Makes one attempt. It avoids fetch, which has no option for a private CA. */
  async #send(gateway, { target, query, body, waitMs = 0, ...options }) {
    const search = new URLSearchParams(query);
    if (waitMs) search.set("wait", `${waitMs}ms`);
    const sent = performance.now();
    const transport = gateway.protocol === "https:" ? https : http;
    const outgoing = transport.request(gateway, {
      ...this.#requestOptions,
      method: options.method,
      headers: options.headers,
      path: `${gateway.pathname.replace(/\/+$/, "")}${target}?${search}`,
    });
    const timer = setTimeout(
      () => outgoing.destroy(new Error("deadline exceeded")),
      waitMs + Math.min(MAX_TIMEOUT_MS, this.#ttlMs / 5),
    );
    // The signal is not passed on, because a pooled socket outlives this request.
    const abort = () => outgoing.destroy();
    options.signal?.addEventListener("abort", abort);
    try {
      const incoming = await new Promise((resolve, reject) => {
        outgoing.on("response", resolve).on("error", reject).end(body);
      });
      const status = incoming.statusCode;
      const { etag } = incoming.headers;
      const response = { status, etag, sent, body: await buffer(incoming) };
      if (TRANSIENT_STATUSES.has(status)) throw new CoordError(response);
      return response;
    } finally {
      clearTimeout(timer);
      options.signal?.removeEventListener("abort", abort);
    }
  }
}

function parseGateway(address, index) {
  if (!/^https?:\/\/[^@]+$/.test(address)) {
    // The address is left out because it may contain a password.
    throw new TypeError(
      `gateway ${index + 1} must be http(s)://HOST:PORT, without a login`,
    );
  }
  return new URL(address);
}

function resource(kind, path) {
  const names = path.replace(/^\//, "").split("/");
  return `/v1/${kind}/${names.map(encodeURIComponent).join("/")}`;
}

function fieldsOf(response) {
  try {
    return JSON.parse(response.body) ?? {};
  } catch {
    return {};
  }
}

function grantOf(response) {
  const validMs = fieldsOf(response).valid_ms;
  if (response.status !== 200 || !Number.isInteger(validMs)) {
    throw new CoordError(response);
  }
  return { token: tokenOf(response), deadline: response.sent + validMs };
}

/** Reads the token from the text, because JSON.parse rounds 64-bit integers. */
function tokenOf(response) {
  const match = /"token":\s*(\d+)/.exec(response.body.toString());
  if (!match) throw new CoordError(response);
  return BigInt(match[1]);
}
