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

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Limits of a session's backlog, which is replayed if the session matches a filter later. It holds the first
// backlogHead lines and the most recent ones.
const (
	backlogHead  = 24
	maxBacklog   = 64
	maxLineBytes = 512
)

// Session records the state and trace of one SMTP session. Its methods are safe for concurrent use and may be
// called on nil.
type Session struct {
	registry *Registry
	id       uint64
	started  time.Time
	outbound bool
	via      string

	mu       sync.Mutex // guards the fields below; never held while blocking
	peer     netip.Addr
	account  mail.Login
	state    string
	messages int
	transfer wire.MessageTransfer // zero unless the current message is large
	trace    *traceState          // nil if no trace is active
}

// traceState is the state that each session keeps while the node has any viewer.
type traceState struct {
	afterData, dataRejected bool // the last command was DATA; DATA was rejected, but content may still follow

	owner, ownerOf mail.Login // the cached result of Registry.OwnerOf, and its argument

	viewers   *[]*Viewer // the viewer list from which matches was built
	matches   []viewerMatch
	backlog   []wire.TraceLine
	skipped   int  // lines dropped from backlog after its head
	fromStart bool // tracing was active when the session opened
	verbatim  bool // the last command was shown in full, so its reply cannot leak a secret
}

// viewerMatch tracks how far a session matches one viewer's filter.
type viewerMatch struct {
	*Viewer
	client, account, address bool // whether each criterion is unset or has matched at some point
	streaming                bool
}

// IsTracing reports whether any trace is active, so that callers can avoid building unneeded trace text.
func (s *Session) IsTracing() bool { return s != nil && s.registry.IsTracing() }

// withTrace calls fn with s.mu held if a trace is active. It then starts streaming the session to any viewer whose
// filter now matches.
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
		v.account = v.account || v.filter.Account == s.account || v.filter.Account == s.owner()
		if !v.streaming && v.client && v.account && v.address {
			v.streaming = true
			s.replayBacklog(v.Viewer)
		}
	}
}

// owner returns the result of Registry.OwnerOf for the session's account. The caller holds s.mu, and s.trace is set.
func (s *Session) owner() mail.Login {
	if t := s.trace; t.ownerOf != s.account && s.registry.OwnerOf != nil {
		t.owner, t.ownerOf = s.registry.OwnerOf(s.account), s.account
	}
	return s.trace.owner
}

// syncViewers updates t.matches to have exactly one entry per current viewer.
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

// replayBacklog sends v the lines recorded before the session matched its filter.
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

// printable truncates text and replaces unprintable characters, so that it is safe to write to a terminal.
func printable(text string) string {
	text = mail.Shorten(strings.ToValidUTF8(text, "?"), maxLineBytes, "…")
	return mail.ReplaceUnprintable(text, '?')
}

// emit sends a line to the streaming viewers and adds it to the backlog. s.mu must be held.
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

// CommandReceived traces a line from the client, given without its line ending. line is nil if it was unreadable.
// inAuth is true during an AUTH exchange.
func (s *Session) CommandReceived(line []byte, inAuth bool) {
	s.withTrace(func(t *traceState) {
		var text string
		t.dataRejected = t.dataRejected && !resyncCommand.Match(line)
		text, t.verbatim = redactCommand(string(line), inAuth || t.dataRejected)
		t.afterData = strings.EqualFold(strings.TrimSpace(text), "DATA")
		s.emit(wire.TraceClient, text)
	})
}

// ReplySent traces a reply to the client, which must consist of complete lines.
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

// CommandSent traces a command sent to another server. It needs no redaction, because the SMTP client never
// authenticates.
func (s *Session) CommandSent(command string) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceClient, command) })
}

// ReplyReceived traces a line of another server's reply.
func (s *Session) ReplyReceived(line []byte) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceServer, strings.TrimRight(string(line), "\r\n")) })
}

// Note traces any other event. Check IsTracing first if the text is costly to build.
func (s *Session) Note(text string) {
	s.withTrace(func(*traceState) { s.emit(wire.TraceNote, text) })
}

// MatchAddress matches a sender or recipient of the session against the viewers' filters.
func (s *Session) MatchAddress(a mail.Address) {
	s.withTrace(func(t *traceState) {
		for i := range t.matches {
			t.matches[i].address = t.matches[i].address || t.matches[i].filter.matchesAddress(a)
		}
	})
}

// SetAccount associates the session with an account. Filters that matched an earlier account keep matching. An
// empty login is ignored.
func (s *Session) SetAccount(login mail.Login) {
	if s != nil && login != "" {
		s.update(func() { s.account = login })
		s.withTrace(func(*traceState) {})
	}
}

// RecordDial records the server to which the session is connecting.
func (s *Session) RecordDial(server netip.AddrPort) {
	s.update(func() {
		s.peer = server.Addr().Unmap().WithZone("")
		s.state = "connecting"
		s.transfer = wire.MessageTransfer{}
	})
	s.withTrace(func(*traceState) { s.emit(wire.TraceNote, "connecting to "+server.String()) })
}

// RecordATRN is like RecordDial, for a server that opened the connection and sent ATRN.
func (s *Session) RecordATRN(server netip.Addr) {
	s.update(func() { s.peer = server.Unmap().WithZone("") })
	s.Note("using the customer's ATRN connection")
}

// SetState sets the state shown in the session list. The text must not come from the peer.
func (s *Session) SetState(state string) { s.update(func() { s.state = state }) }

// CountMessage increments the session's message count and sets its state.
func (s *Session) CountMessage(state string) {
	s.update(func() {
		s.messages++
		s.state = state
		s.transfer = wire.MessageTransfer{}
	})
}

// RecordTransfer records how many bytes of a large message have been written. The session list shows this until the
// next message or connection.
func (s *Session) RecordTransfer(id mail.ID, sent, size int64) {
	s.update(func() {
		if s.transfer.Size == 0 {
			s.transfer = wire.MessageTransfer{QueueID: id.String(), Server: s.peerName(), Size: size}
		}
		s.transfer.Sent = sent
	})
}

// RecordData traces the size of a message in place of its content.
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

// Close ends the session. Further calls do nothing.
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
	return wire.LiveSession{Node: s.registry.node, Session: s.id, Out: s.outbound, Via: s.via, Peer: s.peerName(),
		Account: s.account, Since: s.started, Doing: s.state, Messages: s.messages, Transfer: s.transfer}
}

type sessionKey struct{}

// NewContext returns a context that carries s, so that connections made with it are traced in s.
func NewContext(ctx context.Context, s *Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// FromContext returns the session stored by NewContext, or nil.
func FromContext(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}
