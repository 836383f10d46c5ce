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

// milterClient is a client for the milter protocol. It replays the whole SMTP session after the message has been
// received. It uses one connection per message, because few milters can start a new session on an existing
// connection.
type milterClient struct {
	net     host.Net
	address string
}

var _ client = (*milterClient)(nil)

func newMilter(h host.Net, cfg settings) client { return &milterClient{h, cfg.Address} }

func (c *milterClient) close() {}

// init stops the milter library from writing to the standard logger, which bsmtpd does not use. Its warnings are
// harmless.
func init() { milter.LogWarning = func(string, ...any) {} }

func (c *milterClient) scan(ctx context.Context, env *Envelope, m Message) (Result, error) {
	conn, err := dial(ctx, c.net, c.address)
	if err != nil {
		return Result{}, err
	}
	mc := newMilterConn(conn)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	// All actions are offered, because a milter disconnects if an action that it may need is missing.
	options := append(macroOptions(), milter.WithDialer(connDialer{mc}), milter.WithReadTimeout(0), milter.WithWriteTimeout(0))
	macroValues := newMacros(env, time.Now())
	s, err := milter.NewClient("", "", options...).Session(macroValues)
	if err != nil {
		return Result{}, err
	}
	defer s.Close()
	ms := milterSession{client: s, macros: macroValues, env: env, msg: m}
	if err := ms.run(); err != nil {
		return Result{}, err
	}
	if mc.bodyReplaced {
		ms.result.addIgnored("replace the body")
	}
	return ms.result, nil
}

// connDialer is a dialer that returns an existing connection.
type connDialer struct{ *milterConn }

func (d connDialer) Dial(string, string) (net.Conn, error) { return d.milterConn, nil }

// milterSession is the exchange with a milter about one message.
type milterSession struct {
	client *milter.ClientSession
	macros macros
	env    *Envelope
	msg    Message
	result Result
	done   bool // the milter has made its final decision
}

// run performs the protocol steps until the milter makes a final decision.
func (ms *milterSession) run() error {
	for _, step := range []func() error{ms.sendConnectAndMail, ms.sendRecipients, ms.sendMessage, ms.finish} {
		if err := step(); err != nil || ms.done {
			return err
		}
	}
	return nil
}

// handleAction records a response that applies to the whole message.
func (ms *milterSession) handleAction(a *milter.Action, err error) error {
	if err != nil {
		return err
	}
	switch a.Type {
	case milter.ActionAccept:
		ms.done = true
	case milter.ActionDiscard:
		ms.done = true
		ms.quarantine("discard")
	case milter.ActionReject, milter.ActionTempFail, milter.ActionRejectWithCode:
		ms.done = true
		ms.result.Reply = milterReply(a)
		ms.result.Action = actionForReply(ms.result.Reply)
	}
	return nil
}

func (ms *milterSession) quarantine(reason string) {
	ms.result.Action = max(ms.result.Action, Quarantine)
	ms.result.addReason(Reason{Name: "quarantine", Text: reason})
}

func actionForReply(r mail.Reply) Action {
	if r.Temporary() {
		return Defer
	}
	return Reject
}

// milterReply parses a milter's SMTP reply, such as "550 5.7.1 text", which may have several lines.
func milterReply(a *milter.Action) mail.Reply {
	var lines []string
	for line := range strings.SplitSeq(a.SMTPReply, "\n") {
		if len(line) > 4 { // skip the reply code
			status, text := mail.ParseStatus(strings.TrimSpace(line[4:]))
			if len(lines) == 0 && status != (mail.Status{}) {
				text = status.String() + " " + text
			}
			lines = append(lines, text)
		}
	}
	code, status, fallback := int(a.SMTPCode), mail.Status{5, 7, 1}, "the message is rejected"
	if code/100 == 4 {
		status, fallback = mail.Status{4, 7, 1}, "please send the message again later"
	}
	if code == 421 { // 421 would announce that this server closes the connection
		code = 451
	}
	return newReply(strings.Join(lines, " "), code, status, fallback)
}

func (ms *milterSession) sendConnectAndMail() error {
	addr := ms.env.Client.Addr().Unmap().WithZone("")
	name, family, text := sanitize(ms.env.ClientName), milter.FamilyUnknown, ""
	switch {
	case addr.Is4():
		family, text = milter.FamilyInet, addr.String()
	case addr.Is6():
		family, text = milter.FamilyInet6, addr.String()
	}
	if name == "" {
		name = addressLiteral(addr)
	}
	if err := ms.handleAction(ms.client.Conn(name, family, ms.env.Client.Port(), text)); err != nil || ms.done {
		return err
	}
	if err := ms.handleAction(ms.client.Helo(sanitize(ms.env.Helo))); err != nil || ms.done {
		return err
	}
	return ms.handleAction(ms.client.Mail(ms.env.From.Wire(), ""))
}

// sendRecipients sends each recipient to the milter. A refusal applies only to that recipient. If all are refused,
// so is the message.
func (ms *milterSession) sendRecipients() error {
	for _, to := range ms.env.To {
		ms.macros[milter.MacroRcptAddr], ms.macros[milter.MacroRcptHost] = to.Wire(), string(to.Domain())
		a, err := ms.client.Rcpt(to.Wire(), "")
		if err != nil {
			return err
		}
		if a.StopProcessing() {
			ms.result.Rejected = append(ms.result.Rejected, Rejection{to, milterReply(a)})
			continue
		}
		if err := ms.handleAction(a, nil); err != nil || ms.done {
			return err
		}
	}
	if n := len(ms.result.Rejected); n > 0 && n == len(ms.env.To) {
		ms.done = true
		ms.result.Reply = ms.result.Rejected[0].Reply
		for _, rej := range ms.result.Rejected { // one temporary refusal defers the whole message
			if rej.Reply.Temporary() {
				ms.result.Reply = rej.Reply
				break
			}
		}
		ms.result.Action = actionForReply(ms.result.Reply)
	}
	return nil
}

// sendMessage sends the header fields and, unless the milter declines it, the body.
func (ms *milterSession) sendMessage() error {
	if err := ms.handleAction(ms.client.DataStart()); err != nil || ms.done {
		return err
	}
	h := newHeaderReader(ms.msg.newReader())
	for {
		name, value, ok := h.next()
		if !ok {
			break
		}
		if !ms.client.ProtocolOption(milter.OptHeaderLeadingSpace) {
			value = strings.TrimPrefix(value, " ")
		}
		if err := ms.handleAction(ms.client.HeaderField(name, value, nil)); err != nil || ms.done {
			return err
		}
	}
	if err := ms.handleAction(ms.client.HeaderEnd()); err != nil || ms.done {
		return err
	}
	return ms.sendBody(h.body())
}

func (ms *milterSession) sendBody(r io.Reader) error {
	buf := make([]byte, min(ms.msg.Size+1, int64(milter.DataSize64K)))
	for first := true; ; first = false {
		n, err := io.ReadFull(r, buf)
		last := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !last {
			return err
		}
		if n == 0 && !first {
			return nil
		}
		if err := ms.handleAction(ms.client.BodyChunk(buf[:n])); err != nil || ms.done || last {
			return err
		}
		if ms.client.Skip() || ms.client.ProtocolOption(milter.OptNoBody) {
			return nil
		}
	}
}

// finish sends the end of the message, and records the milter's modifications and final action.
func (ms *milterSession) finish() error {
	changes, a, err := ms.client.End()
	if err != nil {
		return err
	}
	for _, c := range changes[:min(len(changes), maxChanges)] {
		ms.applyChange(c)
	}
	if excess := len(changes) - maxChanges; excess > 0 {
		ms.result.Ignored = append(ms.result.Ignored, fmt.Sprintf("%d more changes", excess))
	}
	return ms.handleAction(a, nil)
}

// maxChanges limits the modifications processed for one scan, because some require rereading the header.
const maxChanges = 100

func (ms *milterSession) applyChange(c milter.ModifyAction) {
	switch c.Type {
	case milter.ActionAddHeader:
		ms.result.addHeader(c.HeaderName, c.HeaderValue, false)
	case milter.ActionInsertHeader:
		ms.result.addHeader(c.HeaderName, c.HeaderValue, true)
	case milter.ActionChangeHeader:
		switch exists := ms.msg.hasHeader(c.HeaderName, int(c.HeaderIndex)); {
		case exists && c.HeaderValue == "":
			ms.result.addIgnored("remove header " + c.HeaderName)
		case exists:
			ms.result.addIgnored("change header " + c.HeaderName + ": " + c.HeaderValue)
		case c.HeaderValue != "": // changing a missing header adds it
			ms.result.addHeader(c.HeaderName, c.HeaderValue, false)
		}
	case milter.ActionQuarantine:
		ms.quarantine(c.Reason)
	case milter.ActionAddRcpt:
		ms.result.addIgnored("add recipient " + c.Rcpt)
	case milter.ActionDelRcpt:
		ms.result.addIgnored("remove recipient " + c.Rcpt)
	case milter.ActionChangeFrom:
		ms.result.addIgnored("change sender to " + c.From)
	}
}

// addressLiteral formats a as an SMTP address literal, for use as the name of a client without a hostname.
func addressLiteral(a netip.Addr) string {
	switch {
	case !a.IsValid():
		return "unknown"
	case a.Is6():
		return "[IPv6:" + a.String() + "]"
	}
	return "[" + a.String() + "]"
}
