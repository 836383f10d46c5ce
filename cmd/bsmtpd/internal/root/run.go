package root

import (
	"context"
	"io"
	"path/filepath"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/sendmail"
)

// Run executes a command line and returns its exit code; args[0] is the program name. When invoked as mailq or
// sendmail, the program behaves like that command (guarantee C18).
func Run(ctx context.Context, args []string, in io.Reader, out, stderr io.Writer, environ []string) int {
	a := cli.NewApp(in, out, stderr, environ)
	a.Interrupted = ctx.Done()
	switch filepath.Base(args[0]) {
	case "mailq":
		return a.Finish(sendmail.Mailq(ctx, a, args[1:]))
	case "sendmail":
		return a.Finish(sendmail.Run(ctx, a, args[1:]))
	}
	a.Args = args[1:]
	root := newRoot(a)
	if len(a.Args) > 0 && flagSuggestions[a.Args[0]] != "" { // otherwise the h in -Mvh would be parsed as -h
		return a.Finish(unknownFlagError(root, a.Args[0]))
	}
	root.SetArgs(args[1:])
	return a.Finish(root.ExecuteContext(ctx))
}
