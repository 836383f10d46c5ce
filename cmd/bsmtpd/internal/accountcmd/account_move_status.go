package accountcmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	movePollInterval = 100 * time.Millisecond
	moveLineInterval = 10 * time.Second // between progress lines, if there is no terminal for a meter
	maxServerOutage  = 2 * time.Minute  // for which a move is followed although its server does not answer
)

func accountMoves(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "moves",
		Short:   "List the accounts that move or have moved from or to this cluster",
		Example: "  bsmtpd account moves",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			now := time.Now()
			return cli.List[wire.Move]{
				Columns: []string{"LOGIN", "DIRECTION", "PHASE", ">SINCE", "~PEER", "PROBLEM"},
				Empty:   "no account has moved",
				Row: func(t *output.Table, m wire.Move) {
					direction, peer := "out", m.URL
					if m.Incoming {
						direction, peer = "in", m.Cluster
					}
					t.Row(string(m.Login), direction, m.Phase, a.Ago(now, m.Since), peer, m.Problem)
				},
			}.Print(a, cl.Moves(c.Context(), client.Page{}))
		}),
	}
}

// followMove reports a move's progress until its outcome is known, and returns its last state.
func followMove(ctx context.Context, a *cli.App, cl *client.Client, move wire.Move) (wire.Move, error) {
	meter := a.Meter("KiB copied")
	defer meter.Stop()
	note := func(text string) { meter.Stop(); a.Note("%s", output.Sanitize(text)) }
	again := "bsmtpd account move " + output.ShellQuote(string(move.Login))
	var shown wire.Move
	lastAnswer, lastLine, reachable := time.Now(), time.Now(), true
	for move.IsRunning() {
		switch {
		case move.Canceling && move.Problem != "":
			return move, fmt.Errorf("%s: %s\nthe cluster keeps trying; if the destination is gone permanently, run %q", describePhase(move), move.Problem, again+" --cancel --force")
		case move.Stalled:
			return move, fmt.Errorf("%s, but the move cannot continue: %s", describePhase(move), move.Problem)
		case move.Problem != "" && move.Problem != shown.Problem:
			note(describePhase(move) + "; retrying: " + move.Problem)
		case move.Phase != shown.Phase:
			note(describePhase(move))
		case !output.IsTerminal(a.Err) && move.CopiedBytes != shown.CopiedBytes && time.Since(lastLine) > moveLineInterval:
			note("copied " + describeCopied(move))
			lastLine = time.Now()
		}
		if shown = move; move.Bytes > 0 {
			meter.Show(move.CopiedBytes>>10, move.Bytes>>10)
		}
		host.Sleep(ctx, movePollInterval) // the next request reports an interruption
		switch latest, err := cl.Move(ctx, move.Login); {
		case ctx.Err() != nil:
			return move, fmt.Errorf("interrupted, but the move continues; follow it with %q, or add --cancel", again)
		case err == nil:
			move, lastAnswer, reachable = latest, time.Now(), true
		case mail.KindOf(err) != mail.Unavailable || time.Since(lastAnswer) > maxServerOutage:
			return move, fmt.Errorf("the move continues while the cluster runs; follow it with %q: %w", again, err)
		case reachable:
			note("waiting for the server: " + err.Error())
			reachable = false
		}
	}
	return move, nil
}

// describePhase returns a clause that says what a move's phase means for the account.
func describePhase(m wire.Move) string {
	switch {
	case m.Phase == wire.MoveCopying && m.Canceling:
		return "the account is served here; waiting for the destination to confirm the cancellation"
	case m.Phase == wire.MoveCopying:
		return "the account is served here while its mail is copied"
	case m.Phase == wire.MoveClosed:
		return "the account is closed until the destination opens it or confirms a cancellation"
	case m.Phase == wire.MoveForwarding:
		return "the account has moved, and its mail is forwarded"
	case m.Phase == wire.MoveEnding:
		return "the last mail is being forwarded, and the account is then deleted here"
	case m.Phase == wire.MoveEnded:
		return "the account has moved, and its mail is no longer forwarded"
	case m.Phase == wire.MoveStaging:
		return "the account is being received"
	case m.Phase == wire.MoveOpen:
		return "the account has moved here"
	}
	return "the account stayed at the source"
}

func describeCopied(m wire.Move) string {
	if m.Bytes == 0 || !m.IsRunning() {
		return ""
	}
	return output.Size(m.CopiedBytes) + " of " + output.Size(m.Bytes)
}

func printMove(a *cli.App, m wire.Move) error {
	if a.JSON() {
		return a.PrintJSON(m)
	}
	now, s := time.Now(), a.Sheet()
	s.Line("account", string(m.Login))
	s.WrappedLine("phase", s.Label(m.Phase+": "+describePhase(m), m.Phase))
	s.Line("since", output.Since(now, m.Since))
	s.Line("destination", m.URL)
	s.Line("other cluster", m.Cluster)
	s.Line("copied", describeCopied(m))
	s.WrappedLine("problem", m.Problem)
	if m.ClosedMillis > 0 {
		s.Line("closed for", (time.Duration(m.ClosedMillis) * time.Millisecond).String())
	}
	s.Line("forwarded", output.Nonzero(m.Forwarded))
	s.Line("last forwarded", output.Since(now, m.LastForwarded))
	s.Line("copy kept until", output.Until(now, m.DeleteAt))
	for i, step := range m.NextSteps {
		s.WrappedLine("next step "+strconv.Itoa(i+1), step)
	}
	return s.Flush()
}

// printMovePlan prints all of a plan except its conflicts, which the caller returns as an error.
func printMovePlan(a *cli.App, p wire.MovePlan) error {
	if a.JSON() {
		return a.PrintJSON(p)
	}
	var domains, contents []string
	for _, d := range p.Domains {
		domains = append(domains, string(d))
	}
	for _, c := range p.Contents {
		contents = append(contents, fmt.Sprintf("%s (%d)", c.Kind, c.Count))
	}
	s := a.Sheet()
	s.Line("account", string(p.Login))
	s.Line("destination", p.URL+", cluster "+p.Cluster)
	s.WrappedLine("domains", strings.Join(domains, ", "))
	s.WrappedLine("moves", strings.Join(contents, ", "))
	s.Line("message data", a.Size(p.Bytes))
	for _, text := range p.Notes {
		s.WrappedLine("note", text)
	}
	if err := s.Flush(); err != nil {
		return err
	}
	if !a.CSV() {
		a.Println()
	}
	return a.Out.Flush()
}
