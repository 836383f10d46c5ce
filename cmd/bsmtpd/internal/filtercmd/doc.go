// Package filtercmd implements the commands for spam filtering: allow, block, dmarc, filter and quarantine.
package filtercmd
