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

// reasonWords say why mail waits.
var reasonWords = map[string]string{
	wire.WaitsHeld: "on hold or suspended", wire.WaitsRefused: "server rejects all mail", wire.WaitsOffline: "customer offline",
	wire.WaitsTimeout: "connection timed out", wire.WaitsClosed: "connection refused", wire.WaitsLater: "deferred by the server (4xx)",
	wire.WaitsDenied: "rejected by the server (5xx)", wire.WaitsFailing: "server unreachable", wire.WaitsPushing: "delivery in progress",
	wire.WaitsMailbox: "stored in mailboxes", wire.WaitsTurn: "awaiting the next attempt",
}

// overview tells how all is, as the first page does. It fails where something is wrong, so that a
// script need not read it.
func overview(ctx context.Context, a *cli.App) error {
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
		err = tellOverview(a, &o, time.Now())
	}
	var wrong []string
	for _, f := range o.Checks {
		if f.Verdict == wire.Bad {
			wrong = append(wrong, f.Found)
		}
	}
	if err == nil && len(wrong) > 0 {
		return fmt.Errorf("problems found: %s", strings.Join(wrong, "; "))
	}
	return err
}

func tellOverview(a *cli.App, o *wire.Overview, now time.Time) error {
	fine := 0
	for _, f := range o.Checks {
		if f.Verdict == wire.OK {
			fine++
			continue
		}
		mark := "WARN "
		if f.Verdict == wire.Bad {
			mark = "ERROR"
		}
		fmt.Fprintf(a.Out, "%s  %s\n", mark, output.Sanitize(f.Found))
		for _, text := range []string{f.Why, f.Advice} {
			if text == "" {
				continue
			}
			for _, line := range output.Wrap(text, max(a.TextWidth()-7, output.MinTextWidth)) {
				fmt.Fprintf(a.Out, "       %s\n", output.Sanitize(line))
			}
		}
	}
	fmt.Fprintf(a.Out, "OK     %s\n\n", output.Plural(int64(fine), "check"))

	w, n := &o.Waiting, len(o.Flow.In)
	p := a.Sheet()
	p.Line(p.Label("queued", "waiting"), fmt.Sprintf("%s in %s, %s", output.Plural(w.Messages, "message"), output.Plural(w.Queues, "queue"), output.Size(w.Bytes)))
	if o.Boxed > 0 {
		p.Line("stored", output.Plural(o.Boxed, "message")+" in mailboxes")
	}
	if w.OldestQueue != "" {
		p.Line("oldest", output.Since(now, w.Oldest)+" in "+w.OldestQueue)
		if w.OldestFails != nil {
			p.Wrapped(p.Label("  status", "  which"), queuecmd.FailureText(w.OldestFails))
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
	p.Line(p.Label("updated", "counted"), output.Since(now, o.At))
	if err := p.End(); err != nil {
		return err
	}
	fmt.Fprintln(a.Out)
	t := a.Table(a.Label("REASON", "WHY IT WAITS"), ">QUEUES", ">MESSAGES")
	for _, r := range o.Reasons {
		t.Row(reasonWords[r.Name], fmt.Sprint(r.Queues), fmt.Sprint(r.Messages))
	}
	if err := t.End(); err != nil {
		return err
	}
	if len(o.Reasons) > 0 {
		fmt.Fprintln(a.Out)
	}
	t = a.Table("NODE", "ROLE", a.Label(">LAG", ">BEHIND"), ">DISK FREE", "READY")
	for _, m := range o.Members {
		behind, free := "-", "-" // as of one that does not answer
		if m.DiskFree >= 0 {
			behind, free = fmt.Sprint(m.Lag), a.Size(m.DiskFree)
		}
		t.Row(m.Node, m.Role, behind, free, output.YesNo(m.Ready))
	}
	return t.End()
}
