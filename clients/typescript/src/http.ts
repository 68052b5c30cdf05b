// Connects a receiver to HTTP servers.

import type { IncomingMessage, ServerResponse } from "node:http";
import { types } from "node:util";
import { invalid } from "./errors.js";
import { settings } from "./settings.js";
import type { RequestHeaders } from "./webhook.js";

export type Receive = (headers: RequestHeaders, body: Uint8Array | string) => Promise<number>;
export type Answer = (...request: Parameters<Receive>) => Promise<Reply>;
export type FetchHandler = (request: Request) => Promise<Response>;
export type NodeHandler = (request: IncomingMessage, response: ServerResponse, next?: (error: unknown) => void) => void;

interface Reply {
  status: number;
  reason?: string;
  retryAfterMs?: number;
}

function headersOf({ reason, retryAfterMs }: Reply): Record<string, string> {
  if (retryAfterMs !== undefined) return { "retry-after": String(Math.ceil(retryAfterMs / 1000)) };
  return reason ? { "content-type": "text/plain; charset=utf-8" } : {};
}

export function fetchHandler(answer: Answer): FetchHandler {
  return async (request) => {
    const body = await readBody(request.body ?? []);
    const reply: Reply = body ? await answer(request.headers, body) : { status: 413 };
    return new Response(reply.reason, { status: reply.status, headers: headersOf(reply) });
  };
}

export function nodeHandler(answer: Answer): NodeHandler {
  async function respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await rawBody(request);
    const reply: Reply = body ? await answer(request.headers, body) : { status: 413 };
    response.writeHead(reply.status, headersOf(reply)).end(reply.reason);
  }

  return (request, response, next) => {
    respond(request, response).catch((error: unknown) => {
      if (next) return next(error);
      console.error("sendoff: handling a delivery failed:", error);
      if (!response.headersSent) response.writeHead(500);
      response.end();
    });
  };
}

async function rawBody(request: IncomingMessage & { body?: unknown; rawBody?: unknown }): Promise<Uint8Array | undefined> {
  if (!request.readableDidRead) return readBody(request);
  const kept = [request.rawBody, request.body].find(types.isUint8Array);
  if (!kept) throw invalid("a body parser has consumed the request; add this route before it, or use express.raw()");
  return kept;
}

/** Returns undefined if the body is too large. It reads on, because a closed connection would hide the 413. */
async function readBody(stream: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<Buffer | undefined> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of stream) {
    size += chunk.length;
    if (size <= settings.bodyBytesMax) chunks.push(chunk);
  }
  return size <= settings.bodyBytesMax ? Buffer.concat(chunks) : undefined;
}
