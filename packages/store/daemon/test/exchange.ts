import type { IncomingMessage, ServerResponse } from 'node:http';
import type { HttpExchange } from '@kvd/host';
import { TransferBudget } from '@kvd/socket';
import { tokenOf } from '../src/auth/identity.js';
import { TRANSFER_BYTES_MAX } from '../src/http/http-limits.js';

export function exchangeOf(
  request: IncomingMessage,
  response: ServerResponse,
  transfers = new TransferBudget(TRANSFER_BYTES_MAX),
): HttpExchange {
  return { request, response, transfers, owner: tokenOf(request) };
}
