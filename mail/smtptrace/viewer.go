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

// viewerLines wait for one reader; more are dropped.
const viewerLines = 4096

// Want says which sessions are shown: those of which all holds that is set.
type Want struct {
	Client  netip.Prefix
	Account mail.Login
	Address string // or a domain; in small letters
}

// ParseWant reads it as people write it. Errors are mail.Invalid.
func ParseWant(q wire.TraceQuery) (w Want, err error) {
	wrong := func(format string, args ...any) (Want, error) {
		return Want{}, mail.Fail(mail.Invalid, fmt.Sprintf(format, args...))
	}
	if text := strings.Trim(q.Client, " []"); q.Client != "" {
		if a, err := netip.ParseAddr(text); err == nil {
			w.Client = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen())
		} else if w.Client, err = netip.ParsePrefix(text); err != nil {
			return wrong("client: %q is not an IP address or network; use a value such as 192.0.2.10 or 192.0.2.0/24", q.Client)
		}
	}
	if q.Account != "" {
		if w.Account, err = mail.ParseLogin(q.Account); err != nil {
			return wrong("account: %v", err)
		}
	}
	if text := strings.TrimPrefix(strings.TrimPrefix(strings.Trim(q.Address, " <>"), "*@"), "@"); q.Address != "" {
		if _, err := netip.ParseAddr(text); err == nil || strings.Contains(text, "*") {
			return wrong("address: %q is not an email address or domain; use the client filter for IP addresses (wildcards are not supported)", q.Address)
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
		if w.Address = strings.ToLower(text); err != nil {
			return wrong("address: %v; use a value such as info@example.net or example.net", err)
		}
	}
	if w == (Want{}) {
		return wrong("specify a client, account or address to trace (client 0.0.0.0/0 matches all IPv4 clients)")
	}
	return w, nil
}

func (w Want) query() wire.TraceQuery {
	q := wire.TraceQuery{Account: string(w.Account), Address: w.Address}
	if w.Client.IsValid() {
		q.Client = w.Client.String()
	}
	return q
}

// String is for the log and the audit.
func (w Want) String() string {
	var all []string
	q := w.query()
	for _, part := range [][2]string{{"client", q.Client}, {"account", q.Account}, {"address", q.Address}} {
		if part[1] != "" {
			all = append(all, part[0]+" "+part[1])
		}
	}
	return strings.Join(all, ", ")
}

func (w Want) names(a mail.Address) bool {
	text := strings.ToLower(idn.AddressToASCII(string(a)))
	return text == w.Address || strings.HasSuffix(text, "@"+w.Address)
}

// Viewer is somebody who traces.
type Viewer struct {
	board   *Board
	want    Want
	lines   chan wire.TraceLine
	dropped atomic.Int64
	over    bool // Next has no more

	end    context.CancelFunc // of the calls to other nodes
	others sync.WaitGroup
}

// watch begins to show this node's sessions.
func (b *Board) watch(w Want) (*Viewer, error) {
	v := &Viewer{board: b, want: w, lines: make(chan wire.TraceLine, viewerLines), end: func() {}}
	v.tell(b.node, "tracing sessions: "+w.String())
	return v, b.attach(v)
}

// put never waits.
func (v *Viewer) put(l wire.TraceLine) {
	select {
	case v.lines <- l:
	default:
		v.dropped.Add(max(1, l.Dropped))
	}
}

func (v *Viewer) tell(node, text string) {
	v.put(wire.TraceLine{At: time.Now(), Node: node, Kind: wire.TraceNode, Text: printable(text)})
}

// Next gives the next line, or false when ctx has ended. idle is called before it waits. It is for one goroutine.
func (v *Viewer) Next(ctx context.Context, idle func()) (wire.TraceLine, bool) {
	if v.over {
		return wire.TraceLine{}, false
	}
	if len(v.lines) <= viewerLines/2 && v.dropped.Load() > 0 { // not after each line of a reader who stays slow
		return v.missed(0), true
	}
	if len(v.lines) == 0 {
		idle()
	}
	if ctx.Err() == nil {
		select {
		case l := <-v.lines:
			return l, true
		case <-ctx.Done():
		}
	}
	v.over = true
	last := v.missed(len(v.lines))
	return last, last.Dropped > 0
}

// missed tells of the lines that were dropped, and of so many more.
func (v *Viewer) missed(more int) wire.TraceLine {
	n := v.dropped.Swap(0) + int64(more)
	return wire.TraceLine{At: time.Now(), Node: v.board.node, Kind: wire.TraceDropped, Dropped: n,
		Text: fmt.Sprintf("lines dropped because the reader is too slow: %d", n)}
}

// Close ends the trace.
func (v *Viewer) Close() {
	v.end()
	v.others.Wait()
	v.board.detach(v)
}
