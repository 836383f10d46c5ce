package smtpclient

import (
	"cmp"
	"context"
	"net/netip"

	"bsmtpd/mail"
)

const requireTLSPrefix = "the message may only be sent over validated TLS (REQUIRETLS)"

// CheckRequireTLS reports whether the connection may carry a REQUIRETLS message (RFC 8689
// section 4.2.1). It returns nil if so. Otherwise the refusal's Reply is the result for the
// message: 451 if a later connection to the same server may qualify, else 550.
func (c *Conn) CheckRequireTLS(self *Self) *Refusal {
	why := c.unfit(self)
	switch {
	case c.way != nil && c.way.Missing != nil:
		return requireTLSDeferral("cannot fetch the domain's MTA-STS policy: " + c.way.Missing.Text)
	case why == "":
		return nil
	case c.way != nil && c.way.Known && c.Ext.StartTLS && !c.Secure:
		return requireTLSDeferral(c.Host + " offers STARTTLS, but the TLS negotiation failed")
	}
	return final(550, mail.Status{5, 7, 30}, "%s, but %s does not qualify: %s", requireTLSPrefix, c.Host, why)
}

func requireTLSDeferral(why string) *Refusal {
	return final(451, mail.Status{4, 7, 5}, "%s: %s", requireTLSPrefix, Printable(why, MaxWordsBytes/2))
}

// connectRequireTLS connects to the first MX host that meets the requirements of REQUIRETLS
// (RFC 8689 section 4.2.1). The first address of a host that answers decides for that host.
func (c *Client) connectRequireTLS(ctx context.Context, t Target) (*Conn, *Refusal) {
	var failures mxFailures
	failedDials := 0
	try := func(h server, dest netip.AddrPort) (*Conn, *Refusal) {
		conn, ref := c.try(ctx, t, h, dest)
		if ref != nil {
			failedDials++
		}
		return conn, ref
	}
	for i := range t.Hosts {
		if failedDials >= MaxPlaces {
			return nil, failures.result(false)
		}
		one := t
		one.Hosts, one.More = t.Hosts[i:i+1], false
		conn, ref := c.visit(ctx, one, try)
		if ref == nil {
			if ref = conn.CheckRequireTLS(c.Self); ref == nil {
				conn.Last = conn.Last && i == len(t.Hosts)-1
				return conn, nil
			}
			conn.Tap.Note(ref.Error())
			conn.Say("QUIT")
			conn.W.Flush() // an error does not matter: the connection is closed next
			conn.Close()
			failures.addUnfit(ref)
			continue
		}
		if ctx.Err() != nil {
			return nil, &Refusal{Remote: ref.Remote, Err: errStopped}
		}
		failures.addUnusable(ref)
		if ref.Loop { // hosts after this server must not be tried (RFC 5321 section 5.1)
			return nil, failures.result(true)
		}
	}
	return nil, failures.result(!t.More)
}

// mxFailures collects why the MX hosts of a domain cannot take REQUIRETLS messages.
type mxFailures struct {
	unfit     *Refusal // the last host that failed the requirements permanently
	invalid   *Refusal // the last host that does not exist, or is this server
	temporary *Refusal // the last host that may qualify later

	answered  bool // some host answered
	tlsFailed bool // some host failed the requirements, or the domain's TLS policy
}

// addUnfit records a refusal returned by CheckRequireTLS.
func (f *mxFailures) addUnfit(ref *Refusal) {
	f.answered, f.tlsFailed = true, true
	if ref.Reply.Permanent() {
		f.unfit = ref
	} else {
		f.temporary = ref
	}
}

// addUnusable records a host with which no SMTP session could be established.
func (f *mxFailures) addUnusable(ref *Refusal) {
	if ref.Final {
		f.invalid = ref
		return
	}
	f.temporary = graver(f.temporary, ref)
	f.answered = f.answered || !ref.Unreached
	f.tlsFailed = f.tlsFailed || ref.Unsafe
}

// result returns the refusal for the whole domain; complete is false if hosts were left untried.
// It is permanent only if every host failed permanently. After a TLS failure it is Final even if
// temporary, which defers the REQUIRETLS messages without delaying other mail to the domain.
func (f *mxFailures) result(complete bool) *Refusal {
	switch ref := f.temporary; {
	case ref == nil && complete:
		return cmp.Or(f.unfit, f.invalid)
	case ref == nil:
		return requireTLSDeferral("the domain has more MX hosts than are tried in one attempt")
	case !f.tlsFailed:
		ref.Unreached = !f.answered
		return ref
	case ref.Final:
		return ref
	default:
		return requireTLSDeferral(ref.Error())
	}
}
