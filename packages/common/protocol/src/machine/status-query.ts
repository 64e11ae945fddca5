/** The name of the built-in query that reports a log's status. A client cannot call an application's query by it. */
export const STATUS_QUERY = '';
