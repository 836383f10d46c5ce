package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/wire"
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
func (a *app) overview(ctx context.Context) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	o, err := cl.Overview(ctx)
	if err != nil {
		return err
	}
	if a.json() {
		err = a.line(o)
	} else {
		err = a.tellOverview(&o, time.Now())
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

func (a *app) tellOverview(o *wire.Overview, now time.Time) error {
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
		fmt.Fprintf(a.out, "%s  %s\n", mark, harmless(f.Found))
		for _, text := range []string{f.Why, f.Advice} {
			if text == "" {
				continue
			}
			for _, line := range fold(text, max(a.textWidth()-7, leastText)) {
				fmt.Fprintf(a.out, "       %s\n", harmless(line))
			}
		}
	}
	fmt.Fprintf(a.out, "OK     %s\n\n", plural(int64(fine), "check"))

	w, n := &o.Waiting, len(o.Flow.In)
	p := a.sheet()
	p.line(p.label("queued", "waiting"), fmt.Sprintf("%s in %s, %s", plural(w.Messages, "message"), plural(w.Queues, "queue"), size(w.Bytes)))
	if o.Boxed > 0 {
		p.line("stored", plural(o.Boxed, "message")+" in mailboxes")
	}
	if w.OldestQueue != "" {
		p.line("oldest", since(now, w.Oldest)+" in "+w.OldestQueue)
		if w.OldestFails != nil {
			p.folded(p.label("  status", "  which"), failed(w.OldestFails))
		}
	}
	p.line("quarantine", plural(o.Kept, "message"))
	if n > 1 {
		in, out := int64(0), int64(0)
		for i := range n {
			in, out = in+o.Flow.In[i], out+o.Flow.Out[i]
		}
		p.line("last minute", fmt.Sprintf("%d in, %d out", o.Flow.In[n-2], o.Flow.Out[n-2]))
		p.line("since "+moment(o.Flow.From), fmt.Sprintf("%d in, %d out, %d rejected", in, out, o.Flow.Refused))
	}
	p.line(p.label("updated", "counted"), since(now, o.At))
	if err := p.end(); err != nil {
		return err
	}
	fmt.Fprintln(a.out)
	t := a.table(a.label("REASON", "WHY IT WAITS"), ">QUEUES", ">MESSAGES")
	for _, r := range o.Reasons {
		t.row(reasonWords[r.Name], fmt.Sprint(r.Queues), fmt.Sprint(r.Messages))
	}
	if err := t.end(); err != nil {
		return err
	}
	if len(o.Reasons) > 0 {
		fmt.Fprintln(a.out)
	}
	t = a.table("NODE", "ROLE", a.label(">LAG", ">BEHIND"), ">DISK FREE", "READY")
	for _, m := range o.Members {
		behind, free := "-", "-" // as of one that does not answer
		if m.DiskFree >= 0 {
			behind, free = fmt.Sprint(m.Lag), a.size(m.DiskFree)
		}
		t.row(m.Node, m.Role, behind, free, yesNo(m.Ready))
	}
	return t.end()
}
