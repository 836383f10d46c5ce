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
	keptFirst    = 24
	keptLines    = 64
	maxLineBytes = 512
)

// Session is one SMTP session. Its methods may be called by any goroutine, and on nil.
type Session struct {
	board  *Board
	number uint64
	since  time.Time
	out    bool
	via    string

	mu       sync.Mutex // guards the rest; nothing waits under it
	peer     netip.Addr
	account  mail.Login
	doing    string
	messages int
	trace    *traced // nil: nobody traces
}

// traced is what a session has while somebody traces any.
type traced struct {
	data, astray bool // the last command was DATA; it was refused, and text may follow all the same

	of      *[]*Viewer // whom views are of
	views   []view
	kept    []wire.TraceLine
	skipped int  // behind the first of those
	whole   bool // kept from its beginning
	plain   bool // the last command was shown, so that a reply can give nothing away
}

// view is what one viewer has found in a session.
type view struct {
	*Viewer
	client, account, address bool // what he asks for holds, or has
	shown                    bool
}

// Traced reports whether it is worth the while to tell more than what it is doing.
func (s *Session) Traced() bool { return s != nil && s.board.Traced() }

// traced does something while somebody traces, and shows the session to those whom it now concerns.
func (s *Session) traced(do func(*traced)) {
	if !s.Traced() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.board.viewers.Load()
	if all == nil {
		return
	}
	if s.trace == nil {
		s.trace = &traced{}
	}
	t := s.trace
	t.follow(all)
	do(t)
	for i := range t.views {
		v := &t.views[i]
		v.client = v.client || v.want.Client.Contains(s.peer)
		v.account = v.account || v.want.Account == s.account
		if !v.shown && v.client && v.account && v.address {
			v.shown = true
			s.catchUp(v.Viewer)
		}
	}
}

// follow gives each viewer a view, and drops those of others.
func (t *traced) follow(all *[]*Viewer) {
	if t.of == all {
		return
	}
	t.of = all
	t.views = slices.DeleteFunc(t.views, func(v view) bool { return !slices.Contains(*all, v.Viewer) })
	for _, v := range *all {
		if !slices.ContainsFunc(t.views, func(o view) bool { return o.Viewer == v }) {
			t.views = append(t.views, view{Viewer: v, client: !v.want.Client.IsValid(), account: v.want.Account == "", address: v.want.Address == ""})
		}
	}
}

// catchUp shows what was said before the session was found to be one that is asked for.
func (s *Session) catchUp(v *Viewer) {
	what := fmt.Sprintf("from %s on %s", s.peerName(), s.via)
	if s.out {
		what = "delivering " + s.via
	}
	if !s.trace.whole {
		what += "; session opened before the trace started"
	}
	first := s.line(wire.TraceOpen, what)
	first.At = s.since
	v.put(first)
	for i, l := range s.trace.kept {
		if i == keptFirst && s.trace.skipped > 0 {
			gap := s.line(wire.TraceNote, fmt.Sprintf("lines omitted: %d", s.trace.skipped))
			gap.At = l.At
			v.put(gap)
		}
		v.put(l)
	}
}

func (s *Session) peerName() string {
	if !s.peer.IsValid() {
		return ""
	}
	return s.peer.String()
}

func (s *Session) line(kind, text string) wire.TraceLine {
	return wire.TraceLine{At: time.Now(), Node: s.board.node, Session: s.number, Kind: kind, Text: printable(text)}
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

// add shows a line, and keeps it.
func (s *Session) add(kind, text string) {
	t, l := s.trace, s.line(kind, text)
	for _, v := range t.views {
		if v.shown {
			v.put(l)
		}
	}
	if len(t.kept) == keptLines {
		t.kept, t.skipped = slices.Delete(t.kept, keptFirst, keptFirst+1), t.skipped+1
	}
	t.kept = append(t.kept, l)
}

// Heard is a line of a client, without its end; nil: it was none that can be read. signsIn: it is a part of an AUTH exchange.
func (s *Session) Heard(line []byte, signsIn bool) {
	s.traced(func(t *traced) {
		var text string
		t.astray = t.astray && !backOnTrack.Match(line)
		text, t.plain = command(string(line), signsIn || t.astray)
		t.data = strings.EqualFold(strings.TrimSpace(text), "DATA")
		s.add(wire.TraceClient, text)
	})
}

// Replied is what a client is answered: whole lines.
func (s *Session) Replied(lines []byte) {
	s.traced(func(t *traced) {
		if t.data {
			t.data, t.astray = false, !bytes.HasPrefix(lines, []byte("354"))
		}
		for line := range bytes.Lines(lines) {
			s.add(wire.TraceServer, reply(strings.TrimRight(string(line), "\r\n"), t.plain))
		}
	})
}

// Sent is a command of ours. We log in nowhere, so it has no secret.
func (s *Session) Sent(command string) {
	s.traced(func(*traced) { s.add(wire.TraceClient, command) })
}

// Got is a line of another server's reply.
func (s *Session) Got(line []byte) {
	s.traced(func(*traced) { s.add(wire.TraceServer, strings.TrimRight(string(line), "\r\n")) })
}

// Note tells what else happens. Ask Traced first where making the text costs something.
func (s *Session) Note(text string) {
	s.traced(func(*traced) { s.add(wire.TraceNote, text) })
}

// Names says that a sender or a recipient has come up.
func (s *Session) Names(a mail.Address) {
	s.traced(func(t *traced) {
		for i := range t.views {
			t.views[i].address = t.views[i].address || t.views[i].want.names(a)
		}
	})
}

// Of says that the session is about an account, beside those that it was about before; empty says nothing.
func (s *Session) Of(login mail.Login) {
	if s != nil && login != "" {
		s.set(func() { s.account = login })
		s.traced(func(*traced) {})
	}
}

// Dials says which server is tried now.
func (s *Session) Dials(server netip.AddrPort) {
	s.set(func() { s.peer, s.doing = server.Addr().Unmap().WithZone(""), "connecting" })
	s.traced(func(*traced) { s.add(wire.TraceNote, "connecting to "+server.String()) })
}

// Meets is Dials for a server that has come by itself.
func (s *Session) Meets(server netip.Addr) {
	s.set(func() { s.peer = server.Unmap().WithZone("") })
	s.Note("using the customer's ATRN connection")
}

// Doing says what the session is at, in words of ours.
func (s *Session) Doing(what string) { s.set(func() { s.doing = what }) }

// Message counts one, and says what follows.
func (s *Session) Message(doing string) { s.set(func() { s.messages, s.doing = s.messages+1, doing }) }

// Text stands for the text of a message.
func (s *Session) Text(octets int64) {
	s.traced(func(*traced) { s.add(wire.TraceNote, fmt.Sprintf("message data: %d bytes", octets)) })
}

func (s *Session) set(change func()) {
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
	s.board.mu.Lock()
	_, open := s.board.sessions[s]
	delete(s.board.sessions, s)
	s.board.mu.Unlock()
	if open {
		s.traced(func(*traced) {
			s.add(wire.TraceClose, "closed after "+time.Since(s.since).Round(time.Millisecond).String())
		})
	}
}

func (s *Session) live() wire.LiveSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	return wire.LiveSession{Node: s.board.node, Session: s.number, Out: s.out, Via: s.via, Peer: s.peerName(), Account: s.account, Since: s.since, Doing: s.doing, Messages: s.messages}
}

type sessionKey struct{}

// With lets whoever makes a connection under ctx tell s of it.
func With(ctx context.Context, s *Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// From is the session of With, or nil.
func From(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}
