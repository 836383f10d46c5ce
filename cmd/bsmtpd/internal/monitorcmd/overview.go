package monitorcmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
)

// delayReasonLabels maps the reasons why mail is queued to their display text.
var delayReasonLabels = map[string]string{
	wire.WaitsHeld: "on hold or suspended", wire.WaitsRefused: "server rejects all mail", wire.WaitsOffline: "customer offline",
	wire.WaitsTimeout: "connection timed out", wire.WaitsClosed: "connection refused", wire.WaitsDeferred: "deferred by the server (4xx)",
	wire.WaitsDenied: "rejected by the server (5xx)", wire.WaitsFailing: "server unreachable", wire.WaitsPushing: "delivery in progress",
	wire.WaitsStorage: "cannot be read from the object store", wire.WaitsMailbox: "stored in mailboxes", wire.WaitsDue: "awaiting the next attempt",
}

// runOverview implements "bsmtpd status --all", the equivalent of the portal's dashboard. It returns an error if a
// check has failed, so that scripts need not parse the output.
func runOverview(ctx context.Context, a *cli.App) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	o, err := cl.Overview(ctx)
	if err != nil {
		return err
	}
	if a.JSON() {
		err = a.PrintJSON(o)
	} else {
		err = showOverview(a, &o, time.Now())
	}
	var problems []string
	for _, f := range o.Checks {
		if f.Verdict == wire.Bad {
			problems = append(problems, f.Found)
		}
	}
	if err == nil && len(problems) > 0 {
		return fmt.Errorf("problems found: %s", strings.Join(problems, "; "))
	}
	return err
}

func showOverview(a *cli.App, o *wire.Overview, now time.Time) error {
	passed := 0
	for _, f := range o.Checks {
		if f.Verdict == wire.OK {
			passed++
			continue
		}
		label := "WARN "
		if f.Verdict == wire.Bad {
			label = "ERROR"
		}
		a.Printf("%s  %s\n", label, output.Sanitize(f.Found))
		for _, text := range []string{f.Why, f.Advice} {
			if text == "" {
				continue
			}
			for _, line := range output.Wrap(text, max(a.TextWidth()-7, output.MinTextWidth)) {
				a.Printf("       %s\n", output.Sanitize(line))
			}
		}
	}
	a.Printf("OK     %s\n\n", output.Plural(passed, "check"))

	w, n := &o.Waiting, len(o.Flow.In)
	p := a.Sheet()
	p.Line(p.Label("queued", "waiting"), fmt.Sprintf("%s in %s, %s", output.Plural(w.Messages, "message"), output.Plural(w.Queues, "queue"), output.Size(w.Bytes)))
	if o.Boxed > 0 {
		p.Line("stored", output.Plural(o.Boxed, "message")+" in mailboxes")
	}
	if w.OldestQueue != "" {
		p.Line("oldest", output.Since(now, w.Oldest)+" in "+w.OldestQueue)
		if w.OldestFails != nil {
			p.WrappedLine(p.Label("  status", "  which"), queuecmd.FormatFailure(w.OldestFails))
		}
	}
	p.Line("quarantine", output.Plural(o.Kept, "message"))
	if n > 1 {
		in, out := int64(0), int64(0)
		for i := range n {
			in, out = in+o.Flow.In[i], out+o.Flow.Out[i]
		}
		p.Line("last minute", fmt.Sprintf("%d in, %d out", o.Flow.In[n-2], o.Flow.Out[n-2]))
		p.Line("since "+output.Timestamp(o.Flow.From), fmt.Sprintf("%d in, %d out, %d rejected", in, out, o.Flow.Refused))
	}
	p.Line("rollback", output.RollbackWindow(now, o.Rollback))
	p.Line("restorable", formatRecovery(o.Recovery, now))
	showUnmatchedLogins(p, o.UnmatchedLogins, now)
	p.Line(p.Label("updated", "counted"), output.Since(now, o.At))
	if err := p.Flush(); err != nil {
		return err
	}
	a.Println()
	t := a.Table(a.Label("REASON", "WHY IT WAITS"), ">QUEUES", ">MESSAGES")
	for _, r := range o.Reasons {
		t.Row(delayReasonLabels[r.Name], fmt.Sprint(r.Queues), fmt.Sprint(r.Messages))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if len(o.Reasons) > 0 {
		a.Println()
	}
	t = a.Table("NODE", "ROLE", a.Label(">LAG", ">BEHIND"), ">DISK FREE", "READY")
	for _, m := range o.Members {
		lag, free := "-", "-" // for an unreachable node
		if m.DiskFree >= 0 {
			lag, free = fmt.Sprint(m.Lag), a.Size(m.DiskFree)
		}
		t.Row(m.Node, m.Role, lag, free, output.YesNo(m.Ready))
	}
	return t.Flush()
}
