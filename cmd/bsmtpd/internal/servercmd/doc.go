// Package servercmd implements the commands for running and maintaining a node or cluster: backup, check-config,
// cluster, key, serve and spool. It also sets up the sandbox and has the entry points of the server's child processes.
package servercmd
