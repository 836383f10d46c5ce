package scanner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/d--j/go-milter"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// filter speaks with a milter: the whole session that brought the message, once it is there. Each
// message has a connection of its own, as few milters can begin anew on an old one.
type filter struct {
	net     host.Net
	address string
}

var _ asker = (*filter)(nil)

func newMilter(h host.Net, r rules) asker { return &filter{h, r.Address} }

func (f *filter) close() {}

// init keeps the library from writing to the standard log, which is not ours. What it would
// warn of does no harm.
func init() { milter.LogWarning = func(string, ...any) {} }

func (f *filter) ask(ctx context.Context, v *Visit, m Message) (Result, error) {
	conn, err := connect(ctx, f.net, f.address)
	if err != nil {
		return Result{}, err
	}
	w := newWire(conn)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	// All actions are offered: a milter leaves if one that it may need is missing.
	options := append(stages(), milter.WithDialer(ready{w}), milter.WithReadTimeout(0), milter.WithWriteTimeout(0))
	known := macrosOf(v, time.Now())
	s, err := milter.NewClient("", "", options...).Session(known)
	if err != nil {
		return Result{}, err
	}
	defer s.Close()
	t := talk{s: s, macros: known, v: v, m: m}
	if err := t.run(); err != nil {
		return Result{}, err
	}
	if w.body {
		t.r.ignore("replace the body")
	}
	return t.r, nil
}

// ready is a dialer for a connection that is there.
type ready struct{ *wire }

func (r ready) Dial(string, string) (net.Conn, error) { return r.wire, nil }

// talk is one conversation.
type talk struct {
	s      *milter.ClientSession
	macros macros
	v      *Visit
	m      Message
	r      Result
	done   bool // the milter has made up its mind
}

// run goes through the steps of a session until the milter wants to know no more.
func (t *talk) run() error {
	for _, step := range []func() error{t.hello, t.recipients, t.header, t.end} {
		if err := step(); err != nil || t.done {
			return err
		}
	}
	return nil
}

// step takes the answer to a step that is about the whole message.
func (t *talk) step(a *milter.Action, err error) error {
	if err != nil {
		return err
	}
	switch a.Type {
	case milter.ActionAccept:
		t.done = true
	case milter.ActionDiscard:
		t.done = true
		t.quarantine("discard")
	case milter.ActionReject, milter.ActionTempFail, milter.ActionRejectWithCode:
		t.done = true
		t.r.Reply = milterReply(a)
		t.r.Action = actionOf(t.r.Reply)
	}
	return nil
}

func (t *talk) quarantine(reason string) {
	t.r.Action = max(t.r.Action, Quarantine)
	t.r.reason(Reason{Name: "quarantine", Text: reason})
}

func actionOf(r mail.Reply) Action {
	if r.Temporary() {
		return Defer
	}
	return Reject
}

// milterReply reads "550 5.7.1 words", of several lines perhaps.
func milterReply(a *milter.Action) mail.Reply {
	var words []string
	for line := range strings.SplitSeq(a.SMTPReply, "\n") {
		if len(line) > 4 { // behind the code
			status, text := mail.ParseStatus(strings.TrimSpace(line[4:]))
			if len(words) == 0 && status != (mail.Status{}) {
				text = status.String() + " " + text
			}
			words = append(words, text)
		}
	}
	code, status, otherwise := int(a.SMTPCode), mail.Status{5, 7, 1}, "the message is rejected"
	if code/100 == 4 {
		status, otherwise = mail.Status{4, 7, 1}, "please send the message again later"
	}
	if code == 421 { // would say that we hang up
		code = 451
	}
	return reply(strings.Join(words, " "), code, status, otherwise)
}

func (t *talk) hello() error {
	addr := t.v.Client.Addr().Unmap().WithZone("")
	name, family, text := clean(t.v.Name), milter.FamilyUnknown, ""
	switch {
	case addr.Is4():
		family, text = milter.FamilyInet, addr.String()
	case addr.Is6():
		family, text = milter.FamilyInet6, addr.String()
	}
	if name == "" {
		name = literal(addr)
	}
	if err := t.step(t.s.Conn(name, family, t.v.Client.Port(), text)); err != nil || t.done {
		return err
	}
	if err := t.step(t.s.Helo(clean(t.v.Helo))); err != nil || t.done {
		return err
	}
	return t.step(t.s.Mail(t.v.From.Wire(), ""))
}

// recipients tells each. A refusal is for this one; if all are refused, so is the message.
func (t *talk) recipients() error {
	for _, to := range t.v.To {
		t.macros[milter.MacroRcptAddr], t.macros[milter.MacroRcptHost] = to.Wire(), string(to.Domain())
		a, err := t.s.Rcpt(to.Wire(), "")
		if err != nil {
			return err
		}
		if a.StopProcessing() {
			t.r.Refused = append(t.r.Refused, Refusal{to, milterReply(a)})
			continue
		}
		if err := t.step(a, nil); err != nil || t.done {
			return err
		}
	}
	if n := len(t.r.Refused); n > 0 && n == len(t.v.To) {
		t.done = true
		t.r.Reply = t.r.Refused[0].Reply
		for _, x := range t.r.Refused { // who may come again does so for all
			if x.Reply.Temporary() {
				t.r.Reply = x.Reply
				break
			}
		}
		t.r.Action = actionOf(t.r.Reply)
	}
	return nil
}

// header tells the fields, and the body if the milter wants it.
func (t *talk) header() error {
	if err := t.step(t.s.DataStart()); err != nil || t.done {
		return err
	}
	h := newHeader(t.m.read())
	for {
		name, value, ok := h.next()
		if !ok {
			break
		}
		if !t.s.ProtocolOption(milter.OptHeaderLeadingSpace) {
			value = strings.TrimPrefix(value, " ")
		}
		if err := t.step(t.s.HeaderField(name, value, nil)); err != nil || t.done {
			return err
		}
	}
	if err := t.step(t.s.HeaderEnd()); err != nil || t.done {
		return err
	}
	return t.body(h.body())
}

func (t *talk) body(r io.Reader) error {
	buf := make([]byte, min(t.m.Size+1, int64(milter.DataSize64K)))
	for first := true; ; first = false {
		n, err := io.ReadFull(r, buf)
		last := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !last {
			return err
		}
		if n == 0 && !first {
			return nil
		}
		if err := t.step(t.s.BodyChunk(buf[:n])); err != nil || t.done || last {
			return err
		}
		if t.s.Skip() || t.s.ProtocolOption(milter.OptNoBody) {
			return nil
		}
	}
}

// end takes what the milter would change, and its last word.
func (t *talk) end() error {
	changes, a, err := t.s.End()
	if err != nil {
		return err
	}
	for _, c := range changes[:min(len(changes), maxChanges)] {
		t.change(c)
	}
	if more := len(changes) - maxChanges; more > 0 {
		t.r.Ignored = append(t.r.Ignored, fmt.Sprintf("%d more changes", more))
	}
	return t.step(a, nil)
}

// maxChanges is how many a milter may want; for some the header is read again.
const maxChanges = 100

func (t *talk) change(c milter.ModifyAction) {
	switch c.Type {
	case milter.ActionAddHeader:
		t.r.add(c.HeaderName, c.HeaderValue, false)
	case milter.ActionInsertHeader:
		t.r.add(c.HeaderName, c.HeaderValue, true)
	case milter.ActionChangeHeader:
		switch there := t.m.has(c.HeaderName, int(c.HeaderIndex)); {
		case there && c.HeaderValue == "":
			t.r.ignore("remove header " + c.HeaderName)
		case there:
			t.r.ignore("change header " + c.HeaderName + ": " + c.HeaderValue)
		case c.HeaderValue != "": // to change what is not there is to add it
			t.r.add(c.HeaderName, c.HeaderValue, false)
		}
	case milter.ActionQuarantine:
		t.quarantine(c.Reason)
	case milter.ActionAddRcpt:
		t.r.ignore("add recipient " + c.Rcpt)
	case milter.ActionDelRcpt:
		t.r.ignore("remove recipient " + c.Rcpt)
	case milter.ActionChangeFrom:
		t.r.ignore("change sender to " + c.From)
	}
}

// literal is the name of a client without one.
func literal(a netip.Addr) string {
	switch {
	case !a.IsValid():
		return "unknown"
	case a.Is6():
		return "[IPv6:" + a.String() + "]"
	}
	return "[" + a.String() + "]"
}
