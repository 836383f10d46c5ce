package filter

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// engines asks all engines at once.
func (l *look) engines(ctx context.Context) {
	all := l.f.engines.Engines()
	if len(all) == 0 {
		return
	}
	visit := &scanner.Visit{ID: strconv.FormatInt(int64(l.f.deps.Now()), 36), Host: l.f.deps.Hostname, Client: l.by.Client, Helo: l.by.Helo,
		TLS: l.by.TLS, Cipher: l.by.Cipher, From: l.by.From, Name: l.name(ctx), User: string(l.owner), Outbound: l.outbound}
	for i := range l.to {
		if l.to[i].rules != nil { // the others' mail is not an engine's business
			visit.To = append(visit.To, l.to[i].to)
		}
	}
	m, err := l.asSent()
	if err != nil {
		l.err = err
		return
	}
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-afterEngines))
		defer cancel()
	}
	results := make([]scanner.Result, len(all))
	var wg sync.WaitGroup
	for i, e := range all {
		wg.Go(func() {
			results[i] = l.f.ask(ctx, e, visit, m)
			l.f.outage.hears(&results[i])
		})
	}
	wg.Wait()
	for i := range results {
		l.judged(&results[i])
	}
}

// afterEngines is what they leave of a message's time to the stages behind them.
const afterEngines = 5 * time.Second

// ask asks one engine. What it cannot bear, or we not of it, it has not looked at.
func (f *Filter) ask(ctx context.Context, e *scanner.Engine, v *scanner.Visit, m scanner.Message) (r scanner.Result) {
	defer func() {
		if p := recover(); p != nil {
			f.broke(e.Name(), p)
			r = scanner.Result{Engine: e.Name(), Missed: scanner.Broken, Why: "internal error while processing the scanner's response"}
			if e.Needed() {
				r.Action = scanner.Defer
			}
		}
	}()
	return e.Ask(ctx, v, m)
}

// asSent is the message without the field that this server has put in front: an engine that is
// asked again knows it again.
func (l *look) asSent() (scanner.Message, error) {
	ours, err := fieldsLength(l.text.Open(), l.text.Ours)
	if err != nil {
		return scanner.Message{}, fmt.Errorf("read the message: %w", err)
	}
	return scanner.Message{Size: l.text.Size - ours, Open: func() io.Reader {
		r := l.text.Open()
		if _, err := io.CopyN(io.Discard, r, ours); err != nil {
			return failing{err}
		}
		return r
	}}, nil
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// fieldsLength is how many bytes the first n fields of a header have.
func fieldsLength(r io.Reader, n int) (int64, error) {
	buf := make([]byte, 4<<10) // our own field is much shorter
	got, err := io.ReadFull(r, buf)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return 0, err
	}
	text, at := string(buf[:got]), 0
	for range n {
		for {
			i := strings.IndexByte(text[at:], '\n')
			if i < 0 {
				return 0, fmt.Errorf("locally added headers exceed %d bytes", len(buf))
			}
			at += i + 1
			if at >= len(text) || text[at] != ' ' && text[at] != '\t' {
				break
			}
		}
	}
	return int64(at), nil
}

// virusNote stands before the name of a virus.
const virusNote = "virus "

// certain is the score on our scale at which an engine refuses.
const certain = 12.5

// judged puts an engine's word into findings.
func (l *look) judged(r *scanner.Result) {
	switch {
	case r.Missed != "" && r.Action == scanner.Defer:
		l.finds(policy.Finding{Stage: r.Engine, Class: policy.Decided, Asks: policy.Defer, Note: "scanner unavailable: " + r.Engine + ": " + r.Why})
		return
	case r.Missed != "" && r.Action == scanner.Quarantine:
		l.finds(policy.Finding{Stage: r.Engine, Class: policy.Decided, Asks: policy.Quarantine, Hides: policy.HiddenVirus, Note: "not scanned by " + r.Engine + ": " + r.Why})
		return
	case r.Missed != "":
		l.finds(policy.Finding{Stage: r.Engine, Class: policy.Unscanned, Note: "not scanned by " + r.Engine + ": " + r.Why})
		return
	case r.Virus != "":
		l.finds(policy.Finding{Stage: r.Engine, Class: policy.Virus, Note: virusNote + r.Virus,
			Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "the message contains a virus: " + r.Virus}})
	case r.Scored && !r.Forced:
		l.scored = true
		l.finds(policy.Finding{Stage: r.Engine, Score: r.Score * certain / max(r.Threshold, 1), Note: r.Engine + ": " + reasons(r)})
	case r.Action != scanner.None:
		asks := map[scanner.Action]policy.Verdict{scanner.Tag: policy.Tag, scanner.Quarantine: policy.Quarantine, scanner.Defer: policy.Defer, scanner.Reject: policy.Reject}[r.Action]
		l.finds(policy.Finding{Stage: r.Engine, Class: policy.Decided, Asks: asks, Reply: r.Reply, Note: strings.TrimSuffix(r.Engine+": "+reasons(r), ": ")})
	}
	if r.Opinion != "" {
		l.finds(policy.Finding{Stage: r.Engine, Score: 3, Note: r.Opinion})
	}
	for _, f := range r.Fields {
		l.fields = append(l.fields, f.String())
	}
	for _, refused := range r.Refused {
		for i := range l.to {
			if l.to[i].to != refused.To {
				continue
			}
			f := policy.Finding{Stage: r.Engine, Class: policy.Decided, Asks: policy.Reject, Reply: refused.Reply, Note: "rejected by " + r.Engine + " for this recipient"}
			if refused.Reply.Temporary() { // he would find it in quarantine otherwise
				f.Asks, f.Note = policy.Defer, "deferred by "+r.Engine+" for this recipient"
			}
			l.own[i] = append(l.own[i], f)
		}
	}
	if len(r.Ignored) > 0 {
		l.f.deps.Log.Debug("ignoring message changes requested by a scanner", "engine", r.Engine, "changes", r.Ignored)
	}
}

const shownReasons = 3

func reasons(r *scanner.Result) string {
	var out []string
	for _, reason := range r.Reasons[:min(len(r.Reasons), shownReasons)] {
		out = append(out, reason.Name)
	}
	return strings.Join(out, ", ")
}
