// Package filtercmd implements the commands for spam filtering: allow, block, filter and quarantine.
package filtercmd
