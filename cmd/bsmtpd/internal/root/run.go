package root

import (
	"context"
	"io"
	"path/filepath"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/sendmail"
)

// Run is the whole program but for the process around it. Called by the names of
// old, it behaves as those (C18).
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
	if len(a.Args) > 0 && flagSuggestions[a.Args[0]] != "" { // or the h of -Mvh would ask for help
		return a.Finish(unknownFlagError(root, a.Args[0]))
	}
	root.SetArgs(args[1:])
	return a.Finish(root.ExecuteContext(ctx))
}
