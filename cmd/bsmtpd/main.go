// Command bsmtpd is the mail queue server and its administration tool.
//
// Flag parsing, terminal output and process setup belong in its sub-packages. "bsmtpd serve" runs the server that
// package node builds. Administrative subcommands call a running server through api/client. The packages whose names
// end in "cmd" match the groups in "bsmtpd --help".
//
//	internal/root        the command tree, help, shell completion and manual pages
//	internal/cli         what commands share: streams, global flags, the API client, prompts and exit codes
//	internal/output      tables, CSV, progress meters and value formatting
//	internal/servercmd   backup, check-config, cluster, key, serve, spool
//	internal/accountcmd  account, dns, domain, forward, migrate, recipients, usage, user
//	internal/queuecmd    delivery, login, mailbox, mirror, queue, rule
//	internal/mailboxcmd  mailbox import, and the exports of mailboxes and queues
//	internal/mailfile    reads and writes Maildir and mbox files
//	internal/filtercmd   allow, block, filter, quarantine
//	internal/relaycmd    dkim, port25, relay, spf
//	internal/objectscmd  objects
//	internal/monitorcmd  audit, events, find, header, history, status, top, trace, webhook
//	internal/quickstart  "bsmtpd quickstart"
//	internal/postfix     reads Postfix's configuration, tables and queue listing
//	internal/migrate     translates them, and applies the result
//	internal/demo        "bsmtpd demo" and its sample data
//	internal/sendmail    the sendmail and mailq compatibility commands
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/cmd/bsmtpd/internal/root"
	"bsmtpd/cmd/bsmtpd/internal/servercmd"
)

func main() {
	if servercmd.IsAttachmentWorker(os.Args) {
		os.Exit(servercmd.RunAttachmentWorker())
	}
	if servercmd.IsKeyProcess(os.Args) {
		servercmd.RunKeyProcess(os.Args[2])
		return
	}
	if servercmd.IsDNSHookProcess(os.Args) {
		servercmd.RunDNSHookProcess(os.Args[2], os.Args[3:])
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := root.Run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr, os.Environ())
	stop()
	os.Exit(code)
}
