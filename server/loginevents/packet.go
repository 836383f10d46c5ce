package loginevents

import (
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net"
	"net/netip"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2869"
	"layeh.com/radius/rfc3162"
	"layeh.com/radius/rfc6911"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// errNoStatus reports a request without the Acct-Status-Type that RFC 2866 section 5.1 requires.
var errNoStatus = errors.New("no Acct-Status-Type")

// statusKinds maps the accounting status types that affect online status to event kinds. Other types, such as
// tunnel and failure records, are acknowledged and ignored.
var statusKinds = map[rfc2866.AcctStatusType]directory.EventKind{
	rfc2866.AcctStatusType_Value_Start:         directory.EventStart,
	rfc2866.AcctStatusType_Value_Stop:          directory.EventStop,
	rfc2866.AcctStatusType_Value_InterimUpdate: directory.EventInterim,
	rfc2866.AcctStatusType_Value_AccountingOn:  directory.EventOn,
	rfc2866.AcctStatusType_Value_AccountingOff: directory.EventOff,
}

// accounting is a parsed Accounting-Request.
type accounting struct {
	event    directory.Event // Kind is 0 if the request is not a login event
	userName string          // User-Name, not normalized
	nasID    string          // NAS-Identifier; empty if absent
	nasAddr  netip.Addr      // NAS-IP-Address or NAS-IPv6-Address; invalid if absent
}

// readAccounting parses a request from the client at source. It does not convert the user name to a login; see
// setUser.
func readAccounting(p *radius.Packet, source netip.Addr) (accounting, error) {
	status, err := rfc2866.AcctStatusType_Lookup(p)
	if err != nil {
		return accounting{}, errNoStatus
	}
	return accounting{
		event: directory.Event{
			Kind:           statusKinds[status],
			Address:        framedAddress(p),
			NAS:            nasName(p, source),
			Session:        attributeText(rfc2866.AcctSessionID_Get(p)),
			Source:         sourceRadius,
			Delay:          min(time.Duration(rfc2866.AcctDelayTime_Get(p))*time.Second, directory.MaxDelay),
			At:             eventTime(p),
			MultiSessionID: attributeText(rfc2866.AcctMultiSessionID_Get(p)),
			Details:        directory.EventDetails{Line: lineID(p), Parent: parentSession(p), Tunnel: tunnelID(p), TunnelEnds: tunnelEnds(p), Networks: routedNetworks(p)},
		},
		userName: attributeText(rfc2865.UserName_Get(p)),
		nasID:    attributeText(rfc2865.NASIdentifier_Get(p)),
		nasAddr:  nasAddress(p),
	}, nil
}

// eventTime returns Event-Timestamp minus Acct-Delay-Time, or 0 if there is no timestamp. The subtraction corrects
// for access servers that stamp a retransmission with its send time. For other servers the result is too early,
// which never makes a retransmission appear newer.
func eventTime(p *radius.Packet) mail.Time {
	timestamp, err := rfc2869.EventTimestamp_Lookup(p)
	if err != nil {
		return 0
	}
	return mail.At(timestamp.Add(-time.Duration(rfc2866.AcctDelayTime_Get(p)) * time.Second))
}

// unsetClockAge is the lag beyond which a NAS clock is considered unset. Many access servers have no clock battery,
// and after a power failure start in 1970 or 2000 until NTP corrects them.
const unsetClockAge = 10 * 365 * 24 * time.Hour

// fixUnsetClock derives an event's time from the local clock if the NAS clock is unset. Otherwise the event would
// appear older than all events before the power failure, and a login that reuses a session ID would be mistaken for
// a retransmission.
func fixUnsetClock(e *directory.Event, received time.Time) {
	if e.At != 0 && received.Sub(e.At.Std()) > unsetClockAge {
		e.At = mail.At(received.Add(-e.Delay))
	}
}

// nasName returns the NAS-Identifier or NAS address, one of which RFC 2865 section 4.1 requires. It falls back to
// the packet's source address.
func nasName(p *radius.Packet, source netip.Addr) string {
	if id := attributeText(rfc2865.NASIdentifier_Get(p)); id != "" {
		return id
	}
	if a := nasAddress(p); a.IsValid() {
		return a.String()
	}
	return source.String()
}

func nasAddress(p *radius.Packet) netip.Addr {
	for _, ip := range []net.IP{rfc2865.NASIPAddress_Get(p), rfc3162.NASIPv6Address_Get(p)} {
		if a, ok := netip.AddrFromSlice(ip); ok && !a.IsUnspecified() {
			return a.Unmap()
		}
	}
	return netip.Addr{}
}

// framedAddress returns the customer's IP address. It tries Framed-IP-Address, Framed-IPv6-Address, and a
// Framed-IPv6-Prefix of length 128, in that order.
func framedAddress(p *radius.Packet) netip.Addr {
	if a, ok := netip.AddrFromSlice(rfc2865.FramedIPAddress_Get(p)); ok && isAssigned(a) {
		return a.Unmap()
	}
	if a, ok := netip.AddrFromSlice(rfc6911.FramedIPv6Address_Get(p)); ok && isAssigned(a) {
		return a
	}
	if n := rfc3162.FramedIPv6Prefix_Get(p); n != nil {
		if ones, bits := n.Mask.Size(); ones == bits {
			if a, ok := netip.AddrFromSlice(n.IP); ok && isAssigned(a) {
				return a
			}
		}
	}
	return netip.Addr{}
}

// isAssigned reports whether a is a real address rather than a placeholder. In RFC 2865 section 5.8,
// 255.255.255.255 lets the user choose the address and 255.255.255.254 lets the NAS choose.
func isAssigned(a netip.Addr) bool {
	return !a.IsUnspecified() && a != netip.AddrFrom4([4]byte{255, 255, 255, 255}) && a != netip.AddrFrom4([4]byte{255, 255, 255, 254})
}

// attributeText converts an attribute to at most 253 bytes of printable UTF-8. A binary value is hex-encoded, after
// hashing if it is long, so that distinct values remain distinct.
func attributeText(b []byte) string {
	b = bytes.TrimRight(b, "\x00") // some access servers include the C string terminator
	if utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return string(b)
	}
	if len(b) <= 64 {
		return "0x" + hex.EncodeToString(b)
	}
	sum := sha256.Sum256(b)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// setUser sets the user name of an event, and the login to which it converts. If stripRealm is set, the login has no
// "@realm" suffix or "DOMAIN\" prefix. The error says why the name is not a login; it may still be a RADIUS name.
func setUser(e *directory.Event, name string, stripRealm bool) (err error) {
	name = strings.TrimSpace(name)
	if e.UserName = (directory.UserName{Full: name, Bare: name}); stripRealm {
		e.UserName.Bare = directory.StripRealm(name)
	}
	e.Login, err = mail.ParseLogin(e.UserName.Bare)
	return err
}

// trimPadding removes the bytes beyond a packet's Length field, which are padding (RFC 2865 section 3). It returns
// nil if the length is invalid.
func trimPadding(b []byte) []byte {
	if len(b) < 20 {
		return nil
	}
	n := int(b[2])<<8 | int(b[3])
	if n < 20 || n > len(b) || n > radius.MaxPacketLength {
		return nil
	}
	return b[:n]
}

// isAuthentic verifies the Request Authenticator (RFC 2866 section 3) or, for Status-Server, the mandatory
// Message-Authenticator (RFC 5997 section 3).
func isAuthentic(raw, secret []byte) bool {
	if radius.Code(raw[0]) != radius.CodeStatusServer {
		return radius.IsAuthenticRequest(raw, secret)
	}
	for i := 20; i+2 <= len(raw); {
		n := int(raw[i+1])
		if n < 2 || i+n > len(raw) {
			return false
		}
		if radius.Type(raw[i]) == rfc2869.MessageAuthenticator_Type && n == 2+md5.Size {
			mac := hmac.New(md5.New, secret)
			mac.Write(raw[:i+2])
			mac.Write(make([]byte, md5.Size))
			mac.Write(raw[i+n:])
			return hmac.Equal(mac.Sum(nil), raw[i+2:i+n])
		}
		i += n
	}
	return false
}

// encodeResponse returns the response to a request. Proxy-State attributes are copied unchanged and in order (RFC
// 2865 section 5.33). A response to Status-Server includes a Message-Authenticator, because some proxies otherwise
// ignore it and consider the server down.
func encodeResponse(request *radius.Packet) ([]byte, error) {
	p := request.Response(radius.CodeAccountingResponse)
	isStatusServer := request.Code == radius.CodeStatusServer
	if isStatusServer {
		p.Add(rfc2869.MessageAuthenticator_Type, make([]byte, md5.Size))
	}
	for _, avp := range request.Attributes {
		if avp.Type == rfc2865.ProxyState_Type {
			p.Add(avp.Type, avp.Attribute)
		}
	}
	if isStatusServer {
		b, err := p.MarshalBinary() // p holds the request's authenticator until Encode
		if err != nil {
			return nil, err
		}
		mac := hmac.New(md5.New, p.Secret)
		mac.Write(b)
		p.Set(rfc2869.MessageAuthenticator_Type, mac.Sum(nil))
	}
	return p.Encode()
}
