// Command bsmtpd is the mail queue server and its administration tool.
//
// Flag parsing, terminal output and process setup belong here, in one file for each subcommand or
// group of subcommands. "bsmtpd serve" runs the server that package node builds. Administrative
// subcommands call a running server through api/client.
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

func main() {
	if isCell(os.Args) {
		os.Exit(lookIntoFiles())
	}
	if isKeyProcess(os.Args) {
		askForTheKey(os.Args[2])
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr, os.Environ())
	stop()
	os.Exit(code)
}

// run is the whole program but for the process around it. Called by the names of
// old, it behaves as those (C18).
func run(ctx context.Context, args []string, in io.Reader, out, errs io.Writer, environ []string) int {
	a := newApp(in, out, errs, environ)
	a.interrupted = ctx.Done()
	switch filepath.Base(args[0]) {
	case "mailq":
		return a.end(a.mailq(ctx, args[1:]))
	case "sendmail":
		return a.end(a.sendmail(ctx, args[1:]))
	}
	a.args = args[1:]
	root := newRoot(a)
	if len(a.args) > 0 && flagHabits[a.args[0]] != "" { // or the h of -Mvh would ask for help
		return a.end(noFlag(root, a.args[0]))
	}
	root.SetArgs(args[1:])
	return a.end(root.ExecuteContext(ctx))
}
