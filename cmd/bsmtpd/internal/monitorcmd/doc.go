// Package monitorcmd implements the commands for monitoring and troubleshooting: audit, events, find, header, history,
// status, top, trace and webhook.
package monitorcmd
