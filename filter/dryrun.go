package filter

import (
	"context"
	"errors"
	"fmt"
	runtime "runtime/metrics"
	"slices"
	"time"

	"bsmtpd/account/directory"
	resolver "bsmtpd/account/recipient"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// DryRun reports how the filter would treat a message if it arrived now. It runs the same checks as for real mail,
// but continues after a rejection. It queries scanners and DNS, but makes no callouts to customers' servers and
// stores nothing.
func (f *Filter) DryRun(ctx context.Context, q policy.DryRunRequest, msg policy.Message) (policy.DryRunResult, error) {
	view, err := mimeparse.Summarize(msg.Open(), mimeparse.Primary)
	if err != nil {
		return policy.DryRunResult{}, fmt.Errorf("read the message: %w", err)
	}
	orig := f.parseOrigin(view.Header)
	out, d, err := f.dryRunEnvelope(q, orig)
	if err != nil {
		return out, err
	}
	out.Client.Upstream = orig.upstream != nil && !q.Client.IsValid()
	tx := f.Begin(out.Client)
	tx.dryRun = &dryRun{}
	err = tx.CheckSender(ctx)
	if err == nil {
		err = tx.CheckRecipient(ctx, out.To, d)
	}
	if out.Client.Upstream {
		tx.setOriginalClient(*orig.upstream)
		out.Client = tx.client
	}
	if out.Filtered = tx.NeedsScan(); err == nil && out.Filtered {
		var outcomes []policy.Outcome
		if outcomes, err = tx.CheckMessage(ctx, []mail.Address{out.To}, msg); err == nil {
			out.Outcome = outcomes[0]
		}
	}
	out.Steps = tx.dryRun.steps
	return out, err
}

// dryRunEnvelope determines the client, sender and recipient of a dry run. Values missing from q are taken from
// orig.
func (f *Filter) dryRunEnvelope(q policy.DryRunRequest, orig origin) (out policy.DryRunResult, d directory.Destination, err error) {
	infer := func(field string, ok bool) bool {
		if ok {
			out.FromHeader = append(out.FromHeader, field)
		}
		return ok
	}
	out.To, out.Client.Helo = q.To, q.Helo
	client := q.Client
	if infer("client", !client.IsValid() && orig.client.IsValid()) {
		client = orig.client
	}
	// The header's HELO name does not apply if the request specifies a different client.
	if infer("helo", q.Helo == "" && !q.Client.IsValid() && orig.helo != "") {
		out.Client.Helo = orig.helo
	}
	if client.IsValid() {
		out.Client.Addr = addrPort(client)
	}
	if q.From != nil {
		out.Client.From = *q.From
	} else if infer("from", orig.from != nil) {
		out.Client.From = *orig.from
	}
	if q.To != "" {
		d, err = f.lookupCustomer(q.To)
		out.Login = loginOf(d)
		return out, d, err
	}
	for _, to := range orig.to {
		if q.Domain != "" && to.Domain() != q.Domain {
			continue
		}
		if d, err = f.lookupCustomer(to); err == nil {
			infer("to", true)
			out.To, out.Login = to, loginOf(d)
			return out, d, nil
		}
		if mail.KindOf(err) != mail.NotFound {
			return out, d, err
		}
	}
	if q.Domain != "" {
		out.To = mail.Address("postmaster@" + string(q.Domain)) // exists in every domain
		if d, err = f.lookupCustomer(out.To); mail.KindOf(err) == mail.NotFound {
			err = mail.Failf(mail.NotFound, "%s is not a customer domain", q.Domain)
		}
		out.Login = loginOf(d)
		return out, d, err
	}
	return out, d, mail.Fail(mail.Invalid, "no customer recipient found in the message headers; specify the recipient")
}

// lookupCustomer returns the destination of an address. It fails with mail.NotFound if no account owns it.
func (f *Filter) lookupCustomer(to mail.Address) (directory.Destination, error) {
	d, err := f.deps.Directory.Lookup(to)
	if err == nil && d.Account == nil {
		err = mail.Failf(mail.NotFound, "%s is not a customer address", to)
	}
	return d, err
}

func loginOf(d directory.Destination) mail.Login {
	if d.Account == nil {
		return ""
	}
	return d.Account.Login
}

// dryRun collects the result of each stage of a dry run. When Transaction.dryRun is set, the stages have no side
// effects.
type dryRun struct {
	steps []policy.DryRunStep
	note  string // set by the running check

	onlyCheck    string                // if not empty, the other envelope checks are skipped
	verification resolver.Verification // see Transaction.noteRefusal

	workerMemory int64 // memory that the running stage used in a worker process
}

// allocatedBytes returns the cumulative heap allocation of this process.
func allocatedBytes() int64 {
	s := []runtime.Sample{{Name: "/gc/heap/allocs:bytes"}}
	runtime.Read(s)
	if s[0].Value.Kind() != runtime.KindUint64 {
		return 0
	}
	return int64(s[0].Value.Uint64())
}

// runCheck runs an envelope check and records it as a step. A rejection is only recorded; other errors are
// returned.
func (d *dryRun) runCheck(name string, stage func() error) error {
	if d.onlyCheck != "" && name != d.onlyCheck {
		return nil
	}
	allocBefore, start := allocatedBytes(), time.Now()
	err := stage()
	s := policy.DryRunStep{Name: name, Duration: time.Since(start), Memory: allocatedBytes() - allocBefore, Note: d.note}
	d.note = ""
	if errors.As(err, &s.Rejection) {
		err = nil
	}
	d.steps = append(d.steps, s)
	return err
}

// wrapStage returns a function that runs a data stage and records it as a step. A dry run has exactly one
// recipient.
func (d *dryRun) wrapStage(sc *messageScan, name string, stage func()) func() {
	return func() {
		d.workerMemory = 0
		numShared, numRcpt, allocBefore, start := len(sc.findings), len(sc.rcptFindings[0]), allocatedBytes(), time.Now()
		defer func() {
			d.steps = append(d.steps, policy.DryRunStep{Name: name, Duration: time.Since(start), Memory: allocatedBytes() - allocBefore + d.workerMemory, Findings: slices.Concat(sc.findings[numShared:], sc.rcptFindings[0][numRcpt:])})
		}()
		stage()
	}
}
