package accountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

const (
	envMoveToken   = "BSMTPD_TO_TOKEN"
	maxMoveCABytes = 64 << 10
)

// moveCommand holds the flags of "bsmtpd account move", and the client and login that it works with.
type moveCommand struct {
	to, tokenFile, caFile string
	keep                  time.Duration
	dryRun, yes, detach   bool
	status, cancel, force bool
	endForwarding         bool

	app    *cli.App
	client *client.Client
	login  mail.Login
}

func accountMove(a *cli.App) *cobra.Command {
	m := &moveCommand{app: a}
	c := &cobra.Command{
		Use:   "move LOGIN",
		Short: "Move an account with its mail to another cluster",
		Long: `Move an account to another cluster while mail flows. The account is served here while its mail is copied, and answers with
temporary errors for a moment at the end. Afterward, this cluster forwards its mail until you end the forwarding.

The cluster performs the move, so it continues if this command is interrupted or a server restarts. Without flags, the command
follows a running move. If the destination's URL or CA changes, repeat the command with the new one. Repeating it also
reconnects the two clusters after one of them was restored from a backup.

The destination's token needs the scope admin, and is not stored. It is read from --to-token-file, $` + envMoveToken + ` or a prompt.`,
		Example: `  bsmtpd account move jansen --to https://mx2.provider.example:8025 --to-token-file token --dry-run
  bsmtpd account move jansen --to https://mx2.provider.example:8025 --to-token-file token
  bsmtpd account move jansen --cancel
  bsmtpd account move jansen --end-forwarding`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: m.run,
	}
	f := c.Flags()
	f.StringVar(&m.to, "to", "", "API URL of the destination cluster; HTTPS unless it is on loopback")
	f.StringVar(&m.tokenFile, "to-token-file", "", "file containing the destination's API token, or - for standard input")
	f.StringVar(&m.caFile, "to-ca", "", "PEM file of CA certificates to trust for the destination (default: system CAs)")
	f.Func("keep", "`DURATION` for which this cluster keeps its copy of the mail after the move (default 7d)", m.setKeep)
	f.BoolVar(&m.dryRun, "dry-run", false, "show what would move and what cannot, and change nothing")
	f.BoolVarP(&m.yes, "yes", "y", false, cli.YesHelp)
	f.BoolVar(&m.detach, "detach", false, "do not wait for the move or cancellation to finish")
	f.BoolVar(&m.status, "status", false, "show the account's latest move")
	f.BoolVar(&m.cancel, "cancel", false, "cancel the move, unless the destination has opened the account")
	f.BoolVar(&m.force, "force", false, "with --cancel, reopen the account although the destination does not answer or has lost it, and delete its copy although the source may lack that mail; with --end-forwarding, do not wait for the destination or for an earlier cluster that forwards through this one")
	f.BoolVar(&m.endForwarding, "end-forwarding", false, "stop accepting and forwarding the mail of a moved account")
	return c
}

func (m *moveCommand) setKeep(value string) (err error) {
	if m.keep, err = mail.ParseDuration(value); err == nil && m.keep < time.Second {
		return errors.New("use at least 1s")
	}
	return err
}

// check rejects flags that do not belong together.
func (m *moveCommand) check() error {
	actions := 0
	for _, selected := range []bool{m.to != "", m.status, m.cancel, m.endForwarding} {
		if selected {
			actions++
		}
	}
	switch {
	case actions > 1:
		return cli.Usagef("use only one of --to, --status, --cancel and --end-forwarding")
	case m.force && !m.cancel && !m.endForwarding:
		return cli.Usagef("--force applies only to --cancel and --end-forwarding")
	case m.to == "" && (m.dryRun || m.keep != 0 || m.tokenFile != "" || m.caFile != ""):
		return cli.Usagef("--dry-run, --keep, --to-token-file and --to-ca need --to URL")
	}
	return nil
}

func (m *moveCommand) run(c *cobra.Command, args []string) (err error) {
	if err := m.check(); err != nil {
		return err
	}
	if m.login, m.client, err = m.app.AccountClient(args[0]); err != nil {
		return err
	}
	ctx := c.Context()
	switch {
	case m.to != "":
		if !m.app.IsRemote() { // the local socket needs neither, so they must be meant for the destination
			m.tokenFile = cmp.Or(m.tokenFile, c.Flag("token-file").Value.String())
			m.caFile = cmp.Or(m.caFile, c.Flag("ca").Value.String())
		}
		return m.start(ctx)
	case m.cancel:
		return m.cancelMove(ctx)
	case m.endForwarding:
		return m.end(ctx)
	}
	move, err := m.client.Move(ctx, m.login)
	if err != nil {
		return err
	}
	if m.status || m.detach || !move.IsRunning() {
		return printMove(m.app, move)
	}
	return m.finish(ctx, move)
}

// request reads the destination's token and CA certificates.
func (m *moveCommand) request() (r wire.StartMove, err error) {
	a := m.app
	r = wire.StartMove{URL: m.to, KeepSeconds: int64(m.keep / time.Second), Token: strings.TrimSpace(a.Getenv(envMoveToken))}
	if m.caFile != "" {
		ca, err := host.ReadFile(a.Host.FS, m.caFile, maxMoveCABytes)
		if err == nil {
			ca, err = textfile.Decode(ca)
		}
		if err != nil {
			return r, fmt.Errorf("read the destination's CA certificates: %w", err)
		}
		r.CA = string(ca)
	}
	terminal, _ := a.In.(*os.File)
	switch {
	case m.tokenFile == "-":
		r.Token, err = a.ReadTokenLine()
	case m.tokenFile != "":
		r.Token, err = a.ReadTokenFile(m.tokenFile)
	case r.Token == "" && output.IsTerminal(a.In):
		r.Token, err = a.ReadHidden(terminal, "API token of the destination: ")
	}
	if err == nil && r.Token == "" {
		err = cli.Usagef("provide an admin token of the destination with --to-token-file FILE or $%s", envMoveToken)
	}
	return r, err
}

func (m *moveCommand) start(ctx context.Context) error {
	r, err := m.request()
	if err != nil {
		return err
	}
	r.DryRun = true
	plan, err := m.client.StartMove(ctx, m.login, r)
	if err != nil {
		return err
	}
	if plan.Move != nil && m.dryRun {
		return printMove(m.app, *plan.Move)
	}
	if plan.Move == nil {
		if err := m.review(plan); err != nil || m.dryRun {
			return err
		}
	} else if plan.Move.Problem != "" && plan.Move.Forwarded > 0 {
		m.app.Note("if the destination was restored, it lacks the mail that it had received since its backup, including any of the %d forwarded messages", plan.Move.Forwarded)
	}
	r.DryRun = false
	if plan, err = m.client.StartMove(ctx, m.login, r); err != nil {
		return err
	}
	if plan.Move == nil {
		return errors.New("the server did not return the move; see \"bsmtpd account moves\"")
	}
	if m.detach {
		return printMove(m.app, *plan.Move)
	}
	return m.finish(ctx, *plan.Move)
}

// review prints the plan, and returns an error unless the move may start.
func (m *moveCommand) review(plan wire.MovePlan) error {
	if err := printMovePlan(m.app, plan); err != nil {
		return err
	}
	switch {
	case len(plan.Conflicts) > 0:
		return fmt.Errorf("account %s cannot move, and nothing was changed:\n%s", m.login, strings.Join(plan.Conflicts, "\n"))
	case m.dryRun:
		m.app.Note("dry run: nothing was changed")
		return nil
	}
	return m.confirm("this moves account %s to %s", m.login, plan.URL)
}

// confirm asks for confirmation on a terminal, and returns an error if the user declines.
func (m *moveCommand) confirm(format string, args ...any) error {
	if m.yes || !output.IsTerminal(m.app.In) {
		return nil
	}
	if m.app.Note(format, args...); !m.app.Confirm() {
		return m.app.NoMatch("nothing was changed")
	}
	return nil
}

// finish follows a move to its end and prints the outcome.
func (m *moveCommand) finish(ctx context.Context, move wire.Move) error {
	move, err := followMove(ctx, m.app, m.client, move)
	if err != nil {
		return err
	}
	if move.Phase == wire.MoveCanceled {
		if m.app.JSON() {
			err = m.app.PrintJSON(move)
		}
		return cmp.Or(err, fmt.Errorf("the move was canceled, and account %s stays where it was: %s", m.login, cmp.Or(move.Problem, "see the audit log")))
	}
	return printMove(m.app, move)
}

func (m *moveCommand) cancelMove(ctx context.Context) error {
	if m.force {
		question := "the destination will delete its copy of account %s, including any mail that this cluster lacks; " +
			"if it has opened the account and is still running, both clusters will serve it, and their mail will differ"
		if move, _ := m.client.Move(ctx, m.login); move.Incoming { // the next request reports an error
			question = "this cluster will delete its copy of account %s, including any mail that the source lacks"
		}
		if err := m.confirm(question, m.login); err != nil {
			return err
		}
	}
	move, err := m.client.CancelMove(ctx, m.login, wire.CancelMove{Force: m.force})
	if err != nil {
		return err
	}
	if m.detach {
		return printMove(m.app, move)
	}
	if move, err = followMove(ctx, m.app, m.client, move); err != nil {
		return err
	}
	if move.Phase != wire.MoveCanceled {
		return cmp.Or(printMove(m.app, move), fmt.Errorf("it is too late to cancel: the destination has opened account %s; move it back from there", m.login))
	}
	if len(move.NextSteps) > 0 {
		return m.app.PrintResult(move, "the move is canceled; account %s is served here again\n%s", m.login, strings.Join(move.NextSteps, "\n"))
	}
	if move.Incoming {
		return m.app.PrintResult(move, "the move is canceled, and this cluster deletes its copy of account %s", m.login)
	}
	return m.app.PrintResult(move, "the move is canceled; account %s stays where it was", m.login)
}

func (m *moveCommand) end(ctx context.Context) error {
	question := "this cluster will delete its copy of account %s and reject its mail; the MX records must point to the destination"
	if move, _ := m.client.Move(ctx, m.login); move.Incoming { // the next request reports an error
		question = "this cluster will accept no more mail for account %s from the cluster that it came from"
	} else if move.Problem != "" && !m.force {
		m.app.Note(`warning: the forwarding fails, so it cannot end yet, and new mail is deferred meanwhile; "bsmtpd status" names the next command`)
	}
	if err := m.confirm(question, m.login); err != nil {
		return err
	}
	move, err := m.client.EndMoveForwarding(ctx, m.login, m.force)
	if err != nil {
		return err
	}
	if move.Phase == wire.MoveOpen || move.IsRunning() || move.Phase == wire.MoveForwarding {
		return m.app.PrintResult(move, "this cluster accepts no more mail for %s from the cluster that it came from; %s", m.login, describePhase(move))
	}
	return m.app.PrintResult(move, "this cluster accepts no more mail for %s; it forwards what it has, and then deletes the account", m.login)
}
