package smtptrace

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxBufferedLines is the number of lines buffered per viewer. Further lines are dropped.
const maxBufferedLines = 4096

// Filter selects the sessions to trace. A session must match every field that is set.
type Filter struct {
	Client  netip.Prefix
	Account mail.Login
	Address string // email address or domain, in lower case
}

// ParseFilter parses a user's trace query. Errors are of kind mail.Invalid.
func ParseFilter(q wire.TraceQuery) (f Filter, err error) {
	invalid := func(field, format string, args ...any) (Filter, error) {
		return Filter{}, mail.InvalidField(field, format, args...)
	}
	if text := strings.Trim(q.Client, " []"); q.Client != "" {
		if a, err := netip.ParseAddr(text); err == nil {
			f.Client = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen())
		} else if f.Client, err = netip.ParsePrefix(text); err != nil {
			return invalid("client", "%q is not an IP address or network; use a value such as 192.0.2.10 or 192.0.2.0/24", q.Client)
		}
	}
	if q.Account != "" {
		if f.Account, err = mail.ParseLogin(q.Account); err != nil {
			return invalid("account", "%v", err)
		}
	}
	if text := strings.TrimPrefix(strings.TrimPrefix(strings.Trim(q.Address, " <>"), "*@"), "@"); q.Address != "" {
		if _, err := netip.ParseAddr(text); err == nil || strings.Contains(text, "*") {
			return invalid("address", "%q is not an email address or domain; use the client filter for IP addresses (wildcards are not supported)", q.Address)
		}
		if strings.Contains(text, "@") {
			var a mail.Address
			a, err = mail.ParseAddress(idn.AddressToASCII(text))
			text = string(a)
		} else {
			var d mail.Domain
			d, err = mail.ParseDomain(idn.ToASCII(text))
			text = string(d)
		}
		if f.Address = strings.ToLower(text); err != nil {
			return invalid("address", "%v; use a value such as info@example.net or example.net", err)
		}
	}
	if f == (Filter{}) {
		return f, mail.Fail(mail.Invalid, "specify a client, account or address to trace (client 0.0.0.0/0 matches all IPv4 clients)")
	}
	return f, nil
}

func (f Filter) query() wire.TraceQuery {
	q := wire.TraceQuery{Account: string(f.Account), Address: f.Address}
	if f.Client.IsValid() {
		q.Client = f.Client.String()
	}
	return q
}

// String describes the filter for the log and the audit log.
func (f Filter) String() string {
	var parts []string
	q := f.query()
	for _, part := range [][2]string{{"client", q.Client}, {"account", q.Account}, {"address", q.Address}} {
		if part[1] != "" {
			parts = append(parts, part[0]+" "+part[1])
		}
	}
	return strings.Join(parts, ", ")
}

func (f Filter) matchesAddress(a mail.Address) bool {
	text := strings.ToLower(idn.AddressToASCII(string(a)))
	return text == f.Address || strings.HasSuffix(text, "@"+f.Address)
}

// Viewer is an active trace. It receives the lines of the sessions that match its Filter.
type Viewer struct {
	registry *Registry
	filter   Filter
	lines    chan wire.TraceLine
	dropped  atomic.Int64
	done     bool // Next has reached the end

	cancel context.CancelFunc // cancels the streams from other nodes
	peers  sync.WaitGroup
}

// watch starts a trace of this node's sessions.
func (reg *Registry) watch(f Filter) (*Viewer, error) {
	v := &Viewer{registry: reg, filter: f, lines: make(chan wire.TraceLine, maxBufferedLines), cancel: func() {}}
	v.sendStatus(reg.node, "tracing sessions: "+f.String())
	return v, reg.attach(v)
}

// send queues a line without blocking, or counts it as dropped if the buffer is full.
func (v *Viewer) send(l wire.TraceLine) {
	select {
	case v.lines <- l:
	default:
		v.dropped.Add(max(1, l.Dropped))
	}
}

func (v *Viewer) sendStatus(node, text string) {
	v.send(wire.TraceLine{At: time.Now(), Node: node, Kind: wire.TraceNode, Text: printable(text)})
}

// Next returns the next line, or false once ctx is done. It calls onIdle before it blocks. It must not be called
// concurrently.
func (v *Viewer) Next(ctx context.Context, onIdle func()) (wire.TraceLine, bool) {
	if v.done {
		return wire.TraceLine{}, false
	}
	if len(v.lines) <= maxBufferedLines/2 && v.dropped.Load() > 0 { // avoids a drop notice after every line for a persistently slow reader
		return v.droppedLine(0), true
	}
	if len(v.lines) == 0 {
		onIdle()
	}
	if ctx.Err() == nil {
		select {
		case l := <-v.lines:
			return l, true
		case <-ctx.Done():
		}
	}
	v.done = true
	last := v.droppedLine(len(v.lines))
	return last, last.Dropped > 0
}

// droppedLine returns a line that reports the number of dropped lines plus extra, and resets the count.
func (v *Viewer) droppedLine(extra int) wire.TraceLine {
	n := v.dropped.Swap(0) + int64(extra)
	return wire.TraceLine{At: time.Now(), Node: v.registry.node, Kind: wire.TraceDropped, Dropped: n,
		Text: fmt.Sprintf("lines dropped because the reader is too slow: %d", n)}
}

// Close ends the trace.
func (v *Viewer) Close() {
	v.cancel()
	v.peers.Wait()
	v.registry.detach(v)
}
