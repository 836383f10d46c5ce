// Package relaycmd implements the commands for outbound mail and abuse: dkim, port25, relay and spf.
package relaycmd
