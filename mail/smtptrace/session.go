package smtptrace

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// What is kept of a session that somebody may ask for later: its first lines, and its last.
const (
	backlogHead  = 24
	maxBacklog   = 64
	maxLineBytes = 512
)

// Session is one SMTP session. Its methods may be called by any goroutine, and on nil.
type Session struct {
	registry *Registry
	id       uint64
	started  time.Time
	outbound bool
	via      string

	mu       sync.Mutex // guards the rest; nothing waits under it
	peer     netip.Addr
	account  mail.Login
	state    string
	messages int
	trace    *traceState // nil: nobody traces
}

// traceState is what a session has while somebody traces any.
type traceState struct {
	afterData, dataRejected bool // the last command was DATA; it was refused, and text may follow all the same

	viewers   *[]*Viewer // whom views are of
	matches   []viewerMatch
	backlog   []wire.TraceLine
	skipped   int  // behind the first of those
	fromStart bool // kept from its beginning
	verbatim  bool // the last command was shown, so that a reply can give nothing away
}

// viewerMatch is what one viewer has found in a session.
type viewerMatch struct {
	*Viewer
	client, account, address bool // what he asks for holds, or has
	streaming                bool
}

// IsTracing reports whether it is worth the while to tell more than what it is doing.
func (s *Session) IsTracing() bool { return s != nil && s.registry.IsTracing() }

// withTrace does something while somebody traces, and shows the session to those whom it now concerns.
func (s *Session) withTrace(fn func(*traceState)) {
	if !s.IsTracing() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	viewers := s.registry.viewers.Load()
	if viewers == nil {
		return
	}
	if s.trace == nil {
		s.trace = &traceState{}
	}
	t := s.trace
	t.syncViewers(viewers)
	fn(t)
	for i := range t.matches {
		v := &t.matches[i]
		v.client = v.client || v.filter.Client.Contains(s.peer)
		v.account = v.account || v.filter.Account == s.account
		if !v.streaming && v.client && v.account && v.address {
			v.streaming = true
			s.replayBacklog(v.Viewer)
		}
	}
}

// syncViewers gives each viewer a view, and drops those of others.
func (t *traceState) syncViewers(viewers *[]*Viewer) {
	if t.viewers == viewers {
		return
	}
	t.viewers = viewers
	t.matches = slices.DeleteFunc(t.matches, func(v viewerMatch) bool { return !slices.Contains(*viewers, v.Viewer) })
	for _, v := range *viewers {
		if !slices.ContainsFunc(t.matches, func(o viewerMatch) bool { return o.Viewer == v }) {
			t.matches = append(t.matches, viewerMatch{Viewer: v, client: !v.filter.Client.IsValid(), account: v.filter.Account == "", address: v.filter.Address == ""})
		}
	}
}

// replayBacklog shows what was said before the session was found to be one that is asked for.
func (s *Session) replayBacklog(v *Viewer) {
	desc := fmt.Sprintf("from %s on %s", s.peerName(), s.via)
	if s.outbound {
		desc = "delivering " + s.via
	}
	if !s.trace.fromStart {
		desc += "; session opened before the trace started"
	}
	first := s.newLine(wire.TraceOpen, desc)
	first.At = s.started
	v.send(first)
	for i, l := range s.trace.backlog {
		if i == backlogHead && s.trace.skipped > 0 {
			gap := s.newLine(wire.TraceNote, fmt.Sprintf("lines omitted: %d", s.trace.skipped))
			gap.At = l.At
			v.send(gap)
		}
		v.send(l)
	}
}

func (s *Session) peerName() string {
	if !s.peer.IsValid() {
		return ""
	}
	return s.peer.String()
}

func (s *Session) newLine(kind, text string) wire.TraceLine {
	return wire.TraceLine{At: time.Now(), Node: s.registry.node, Session: s.id, Kind: kind, Text: printable(text)}
}

// printable is text that can steer no terminal.
func printable(text string) string {
	if len(text) > maxLineBytes {
		text = strings.ToValidUTF8(text[:maxLineBytes], "?") + "…"
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, text)
}

// emit shows a line, and keeps it.
func (s *Session) emit(kind, text string) {
	t, l := s.trace, s.newLine(kind, text)
	for _, v := range t.matches {
		if v.streaming {
			v.send(l)
		}
	}
	if len(t.backlog) == maxBacklog {
		t.backlog, t.skipped = slices.Delete(t.backlog, backlogHead, backlogHead+1), t.skipped+1
	}
	t.backlog = append(t.backlog, l)
}

// CommandReceived is a line of a client, without its end; nil: it was none that can be read. signsIn: it is a part of an AUTH exchange.
func (s *Session) CommandReceived(line []byte, inAuth bool) {
	s.withTrace(func(t *traceState) {
		var text string
		t.dataRejected = t.dataRejected && !resyncCommand.Match(line)
		text, t.verbatim = redactCommand(string(line), inAuth || t.dataRejected)
		t.afterData = strings.EqualFold(strings.TrimSpace(text), "DATA")
		s.emit(wire.TraceClient, text)
	})
}

// ReplySent is what a client is answered: whole lines.
func (s *Session) ReplySent(lines []byte) {
	s.withTrace(func(t *traceState) {
		if t.afterData {
			t.afterData, t.dataRejected = false, !bytes.HasPrefix(lines, []byte("354"))
		}
		for line := range bytes.Lines(lines) {
			s.emit(wire.TraceServer, redactReply(strings.TrimRight(string(line), "\r\n"), t.verbatim))
		}
	})
}

// CommandSent is a command of ours. We log in nowhere, so it has no secret.
func (s *Session) CommandSent(command string) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceClient, command) })
}

// ReplyReceived is a line of another server's reply.
func (s *Session) ReplyReceived(line []byte) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceServer, strings.TrimRight(string(line), "\r\n")) })
}

// Note tells what else happens. Ask Traced first where making the text costs something.
func (s *Session) Note(text string) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceNote, text) })
}

// MatchAddress says that a sender or a recipient has come up.
func (s *Session) MatchAddress(a mail.Address) {
	s.withTrace(func(t *traceState) {
		for i := range t.matches {
			t.matches[i].address = t.matches[i].address || t.matches[i].filter.matchesAddress(a)
		}
	})
}

// SetAccount says that the session is about an account, beside those that it was about before; empty says nothing.
func (s *Session) SetAccount(login mail.Login) {
	if s != nil && login != "" {
		s.update(func() { s.account = login })
		s.withTrace(func(*traceState) {})
	}
}

// RecordDial says which server is tried now.
func (s *Session) RecordDial(server netip.AddrPort) {
	s.update(func() { s.peer, s.state = server.Addr().Unmap().WithZone(""), "connecting" })
	s.withTrace(func(*traceState) { s.emit(wire.TraceNote, "connecting to "+server.String()) })
}

// RecordATRN is Dials for a server that has come by itself.
func (s *Session) RecordATRN(server netip.Addr) {
	s.update(func() { s.peer = server.Unmap().WithZone("") })
	s.Note("using the customer's ATRN connection")
}

// SetState says what the session is at, in words of ours.
func (s *Session) SetState(state string) { s.update(func() { s.state = state }) }

// CountMessage counts one, and says what follows.
func (s *Session) CountMessage(state string) {
	s.update(func() { s.messages, s.state = s.messages+1, state })
}

// RecordData stands for the text of a message.
func (s *Session) RecordData(octets int64) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceNote, fmt.Sprintf("message data: %d bytes", octets)) })
}

func (s *Session) update(change func()) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		change()
	}
}

// Close ends the session. Only the first call counts.
func (s *Session) Close() {
	if s == nil {
		return
	}
	s.registry.mu.Lock()
	_, open := s.registry.sessions[s]
	delete(s.registry.sessions, s)
	s.registry.mu.Unlock()
	if open {
		s.withTrace(func(*traceState) {
			s.emit(wire.TraceClose, "closed after "+time.Since(s.started).Round(time.Millisecond).String())
		})
	}
}

func (s *Session) snapshot() wire.LiveSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	return wire.LiveSession{Node: s.registry.node, Session: s.id, Out: s.outbound, Via: s.via, Peer: s.peerName(), Account: s.account, Since: s.started, Doing: s.state, Messages: s.messages}
}

type sessionKey struct{}

// NewContext lets whoever makes a connection under ctx tell s of it.
func NewContext(ctx context.Context, s *Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// FromContext is the session of With, or nil.
func FromContext(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}
